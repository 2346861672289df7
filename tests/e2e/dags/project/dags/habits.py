"""A DAG with what only Airflow 2 has: pickles, XCom without a key, dataset aliases and rows of other tasks."""

import os

from airflow.datasets import DatasetAlias
from airflow.models import XCom
from airflow.operators.trigger_dagrun import TriggerDagRunOperator
from shared import DAG, Asset, mark, task

os.environ["AIRFLOW__CORE__ENABLE_XCOM_PICKLING"] = "True"


def report(context):
    failed = context["dag_run"].get_task_instances(state="failed")
    mark("habits.failed", [[one.task_id, one.map_index, one.try_number, one.duration > 0] for one in failed])


with DAG("habits", schedule=None, on_failure_callback=report):

    @task
    def pull(ti=None):
        by_date = XCom.get_one(execution_date=ti.execution_date, dag_id="habits", task_id="push", key="raw")
        mark("habits", [repr(ti.xcom_pull("push", key=None)), repr(by_date)])

    @task(outlets=[DatasetAlias("any")])
    def alias(outlet_events=None):
        outlet_events["any"].add(Asset("s3://lake/new"))

    task(lambda ti=None: ti.xcom_push("raw", b"\xff"), task_id="push")() >> pull()
    alias()
    waits = {"trigger_dag_id": "picky", "wait_for_completion": True, "deferrable": True, "poke_interval": 1}
    in_one_second = [{"conf": {"n": n}, "logical_date": f"2026-03-01T00:00:00.{n}Z"} for n in (1, 2)]
    TriggerDagRunOperator.partial(task_id="start", **waits).expand_kwargs(in_one_second)

with DAG("picky", schedule=None):
    task(lambda params=None: 1 / (2 - params["n"]), task_id="divide")()
