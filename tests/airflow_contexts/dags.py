"""A DAG for each way in which a run can start."""

from datetime import UTC, datetime, timedelta

import airflow
from probes import dag_callback, deadline_callback, task_context
from shared import DAG, Asset, CronDataIntervalTimetable, standard, task, task_group

VERSION = tuple(map(int, airflow.__version__.split(".")[:2]))
FIRST = datetime(2026, 3, 1, tzinfo=UTC)
PAST = {"start_date": FIRST, "end_date": FIRST + timedelta(days=1, hours=3)}
NIGHTLY = CronDataIntervalTimetable("0 2 * * *", timezone="UTC")
ORDERS, DAYS, PAGES = (Asset(name) for name in ("orders", "days", "pages"))
trigger = standard("operators.trigger_dagrun.TriggerDagRunOperator")


def probed(dag_id, schedule=None, outlets=(), retries=0, **options):
    options = {
        "start_date": FIRST,
        "catchup": False,
        "max_active_runs": 1,
        "dag_display_name": dag_id.title(),
        **options,
    }
    if VERSION >= (3, 2):
        from airflow.sdk import AsyncCallback, DeadlineAlert, DeadlineReference

        due = DeadlineReference.DAGRUN_QUEUED_AT, timedelta(seconds=1)
        options["deadline"] = DeadlineAlert(*due, AsyncCallback(deadline_callback))
    with DAG(dag_id, schedule=schedule, params={"size": 1}, on_success_callback=dag_callback, **options):
        task(task_context, task_id="look", outlets=list(outlets), retries=retries, retry_delay=timedelta(0))()


probed("scheduled", NIGHTLY, catchup=True, **PAST)
probed("once", "@once")
probed("continuous", "@continuous")
probed("backfilled", NIGHTLY, **PAST)
probed("manual", NIGHTLY, end_date=FIRST + timedelta(days=9))
probed("retried", outlets=[ORDERS], retries=1)
probed("cleared")
probed("on_asset", [ORDERS])
probed("by_operator")
probed("by_operator_with_date", NIGHTLY, end_date=FIRST + timedelta(days=9))

with DAG("caller", schedule=None):
    trigger(task_id="plain", trigger_dag_id="by_operator", conf={"size": 2})
    dated = {"logical_date": "2026-03-04T10:17:23Z", "trigger_run_id": "mine"}
    trigger(task_id="dated", trigger_dag_id="by_operator_with_date", **dated)
    if VERSION >= (3, 0):
        trigger(task_id="undated", trigger_dag_id="by_operator_without_date", logical_date=None)

if VERSION >= (3, 0):
    probed("by_operator_without_date")
    probed("by_api", NIGHTLY, end_date=FIRST + timedelta(days=9))
    probed("by_api_without_date")

if VERSION >= (3, 3):
    from airflow.sdk import CronPartitionTimetable, PartitionedAssetTimetable

    one_night = {"start_date": FIRST, "end_date": FIRST + timedelta(hours=3)}
    probed("partition_tick", CronPartitionTimetable("0 2 * * *", timezone="UTC"), [DAYS], catchup=True, **one_night)
    probed("on_partition", PartitionedAssetTimetable(assets=DAYS))

if VERSION >= (3, 4):
    probed("on_loop", [PAGES])

    with DAG("looping", schedule=None):

        @task_group
        def pages():
            task(task_context, task_id="look", outlets=[PAGES])()

        pages.loop(max_iterations=2, until=lambda: True)
