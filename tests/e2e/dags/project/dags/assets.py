"""DAGs of Airflow 3 that name an asset by a reference."""

import airflow
from shared import DAG, Asset, mark, task

if not airflow.__version__.startswith("2."):
    from airflow.sdk import asset

    @asset(uri="s3://lake/raw", schedule=None)
    def raw():
        pass

    @asset(uri="s3://lake/clean", schedule=raw)
    def clean(self, raw):
        mark("clean", [self.uri, raw.uri])

    with DAG("by_reference", schedule=None):
        task(lambda: None, task_id="writes", outlets=[Asset.ref(name="raw")])()
