"""DAGs of Airflow with the providers for PostgreSQL, HTTP and S3, and with tasks in another interpreter."""

import logging
import sys

from airflow.providers.amazon.aws.sensors.s3 import S3KeySensor
from airflow.providers.amazon.aws.transfers.http_to_s3 import HttpToS3Operator
from airflow.providers.common.sql.operators.sql import SQLExecuteQueryOperator
from airflow.providers.http.operators.http import HttpOperator
from airflow.providers.http.sensors.http import HttpSensor
from shared import DAG, BaseHook, mark, task

with DAG("providers", schedule=None):
    ready = HttpSensor(task_id="ready", http_conn_id="shop-api", endpoint="ready", deferrable=True, poke_interval=1)
    fetch = HttpOperator(task_id="fetch", http_conn_id="shop-api", endpoint="orders", method="GET", deferrable=True)
    store = SQLExecuteQueryOperator(
        task_id="store",
        conn_id="warehouse",
        sql="INSERT INTO orders VALUES ('{{ ds }}', %(text)s) RETURNING day, 1.5, text",
        parameters={"text": fetch.output},
    )
    copy = HttpToS3Operator(
        task_id="copy",
        http_conn_id="shop-api",
        endpoint="orders",
        aws_conn_id="lake",
        s3_bucket="logs",
        s3_key="{{ ds }}/orders",
    )
    copied = S3KeySensor(
        task_id="copied", aws_conn_id="lake", bucket_key="s3://logs/{{ ds }}/done", deferrable=True, poke_interval=1
    )

    @task
    def report(rows):
        mark("rows", [[type(value).__name__, value] for value in rows[0]])

    ready >> [fetch, copy]
    report(store.output)

with DAG("careless", schedule=None):

    @task
    def shows():
        for name in ("warehouse", "shop-api", "lake"):
            connection = BaseHook.get_connection(name)
            print("printed", connection.password, connection.get_uri())
            logging.getLogger(__name__).warning("logged %s", connection.password)
        raise ValueError(f"raised {connection.password}")

    shows()
    SQLExecuteQueryOperator(task_id="refused", conn_id="outdated", sql="SELECT 1")

with DAG("interpreters", schedule=None):

    @task.virtualenv(requirements=["six==1.16.0"], system_site_packages=False)
    def own(day):
        import six

        print("six has the version", six.__version__)
        return [day, six.__version__]

    @task.external_python(python=sys.executable)
    def external(given, ds=None):
        import os

        with open(os.path.join(os.environ["AIRFLOW_VAR_MARKS"], "external"), "w") as file:
            file.write(f'"{ds} {" ".join(given)}"')

    external(own("{{ ds }}"))
