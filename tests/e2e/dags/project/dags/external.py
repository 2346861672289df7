"""DAGs on assets that other systems update."""

from datetime import datetime

import airflow
from shared import DAG, Asset, empty, mark, task

IS_2 = airflow.__version__.startswith("2.")
DROP = Asset("s3://drop/orders") if IS_2 else Asset(name="drop", uri="s3://drop/orders")
RATES, READY = Asset("rates"), Asset("ready")


def consumer(dag_id, schedule):
    with DAG(dag_id, schedule=schedule, start_date=datetime(2026, 1, 1)):

        @task
        def read(**context):
            events = context["triggering_dataset_events" if IS_2 else "triggering_asset_events"]
            own = [one for found in events.values() for one in found]
            mark(dag_id, sorted(([one.extra.get("n", 0), one.source_dag_id] for one in own), key=lambda one: one[0]))
            assert all(one.source_dag_id or (one.extra["from_rest_api"] and not one.source_dag_run) for one in own)
            assert dag_id != "each" or events[DROP.uri if IS_2 else DROP]

        read()


consumer("each", [DROP])
consumer("both", [DROP, RATES])
consumer("mixed", [RATES, READY])

with DAG("prepare", schedule=None):
    empty("done", outlets=[READY])

if not IS_2:
    from airflow.sdk import PartitionedAssetTimetable

    with DAG("history", schedule=None):

        @task(inlets=[DROP])
        def past(inlet_events=None):
            mark("history", [one.extra["n"] for one in inlet_events[DROP]])

        past()

    with DAG("keyed", schedule=PartitionedAssetTimetable(assets=Asset("regions"))):

        @task
        def region(partition_key=None):
            mark("keyed", partition_key)
            assert partition_key != "mars"

        region()
