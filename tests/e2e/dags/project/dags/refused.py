"""DAGs of Airflow that prime refuses, or runs with a warning."""

from datetime import datetime

import airflow
from dateutil.relativedelta import relativedelta
from shared import DAG, Asset, BaseOperator, Variable, empty, standard, task

if airflow.__version__.startswith("2."):
    from airflow.datasets import DatasetAlias as Alias
else:
    from airflow.sdk import AssetAlias as Alias

for name, schedule in {
    "continuous": "@continuous",
    "monthly": relativedelta(months=1),
    "alias": Asset("s3://a/a") & Alias("files"),
    "seconds": "0 0 * * * 30",
    "lonely": Asset("s3://a/a") | Asset("s3://a/b"),
}.items():
    with DAG(name, schedule=schedule, start_date=datetime(2026, 1, 1), max_active_runs=1):
        empty("a")

with DAG("large", schedule=None):
    for number in range(1001):
        empty(f"a{number}")

if airflow.__version__.startswith("2."):
    from airflow.operators.subdag import SubDagOperator

    with DAG("operator", schedule=None, start_date=datetime(2026, 1, 1)):
        SubDagOperator(task_id="asks", subdag=DAG("operator.asks", schedule=None))


def skip(dag_run):
    dag_run.get_task_instance("load").set_state("skipped")


ZONE = Variable.get("zone", None)

with DAG("warned", schedule=None, is_paused_upon_creation=True):
    options = {"executor_config": {"a": 1}, "run_as_user": "etl", "wait_for_downstream": True, "queue": "gpu"}
    task(lambda: Variable.set("cursor", Variable.get("region")), task_id="load", max_active_tis_per_dag=1, **options)()
    standard("sensors.external_task.ExternalTaskMarker")(task_id="marker", external_dag_id="a", external_task_id="b")
