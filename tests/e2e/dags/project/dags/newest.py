"""DAGs that need Airflow 3.4."""

import signal
import time
from datetime import timedelta

from airflow.providers.standard.sensors.asset import AssetEventSensor
from airflow.sdk import ChainRetryPolicy, ExceptionRetryPolicy, RetryAction, RetryRule
from airflow.sdk.definitions.timetables.assets import AssetTriggeredTimetable
from shared import DAG, Asset, empty, mark, marks, task, task_group

ORDERS, REFUNDS = Asset("s3://lake/orders"), Asset("s3://lake/refunds")
SECOND = timedelta(seconds=1)


def policy(**options):
    return ChainRetryPolicy([ExceptionRetryPolicy([RetryRule(ConnectionError, retry_delay=SECOND, **options)])])


def block_signals(_context):
    """Make the task as deaf as one inside native code."""
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGALRM, signal.SIGTERM])


with DAG("newest", schedule=None):

    @task(execution_timeout=SECOND, on_execute_callback=block_signals, on_failure_callback=marks("stuck.failed"))
    def stuck():
        time.sleep(3600)

    @task(max_active_tis_per_dagrun=1)
    def shard(name, ti=None):
        mark("shard", [ti.map_index, ti.expanded_ti_count])

    @task(execution_timeout=timedelta(hours=1), retry_policy=policy(action=RetryAction.RESCHEDULE, max_reschedules=1))
    def names(ti=None):
        if mark("names", [ti.try_number, ti.expanded_ti_count]) == 1:
            raise ConnectionError
        return ["a", "b"]

    @task_group
    def each(name):
        shard(name)

    stuck()
    each.expand(name=names())

with DAG("both", schedule=ORDERS & REFUNDS):
    empty("a", outlets=[ORDERS, REFUNDS])

with DAG("ignored", schedule=AssetTriggeredTimetable(ORDERS, batch_asset_events=True)):
    AssetEventSensor(task_id="sensor", asset=ORDERS, extra={"region": "eu"})
    empty("delayed", retry_policy=policy(action=RetryAction.RETRY))

    @task.stub
    def in_go(): ...

    in_go()

with DAG("restricted", schedule="@daily", allowed_run_types=["scheduled"]):
    empty("a")
