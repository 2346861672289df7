"""Loops, deadlines, runs for the future and run types, which need Airflow 3.4."""

import getpass
from datetime import UTC, datetime, timedelta, timezone

from airflow.sdk import AsyncCallback, BaseNotifier, DeadlineAlert, DeadlineReference, SyncCallback
from shared import DAG, Asset, empty, mark, standard, task, task_group

with DAG("looping", schedule=None):

    @task_group
    def grow():
        @task
        def values(*, loop):
            return [1, 2] if loop.index == 1 else list(loop.previous)

        @task
        def double(value, *, loop, dag_run):
            if loop.index == dag_run.conf.get("breaks") and value == 2 and mark("broken") == 1:
                raise ValueError("the first try fails")
            return 2 * value

        @task.branch(trigger_rule="all_done")
        def choose(*, loop):
            return "grow.odd" if loop.index % 2 else "grow.even"

        join = empty("join", trigger_rule="none_failed_min_one_success")
        choose() >> [empty("odd"), empty("even")] >> join >> double.expand(value=values())

    def is_large(*, loop):
        return max(loop.result) >= 8

    @task
    def report(values):
        mark("report", list(values))

    report(grow.loop(max_iterations=3, until=is_large)["double"].output)

with DAG("endless", schedule=None):

    @task_group
    def body():
        empty("work")

    body.loop(max_iterations=1, until=lambda: False)


async def overdue(context, name):
    mark("overdue", [name, context["dag_run"]])


class Page(BaseNotifier):
    def notify(self, context):
        mark("paged", context["deadline"]["deadline_time"])


with DAG(
    "punctual",
    dag_display_name="Punctual",
    schedule=None,
    deadline=[
        DeadlineAlert(DeadlineReference.DAGRUN_QUEUED_AT, timedelta(days=2), AsyncCallback(overdue, {"name": "met"})),
        DeadlineAlert(DeadlineReference.AVERAGE_RUNTIME(), timedelta(0), AsyncCallback(overdue, {"name": "other"})),
        DeadlineAlert(DeadlineReference.DAGRUN_QUEUED_AT, timedelta(0), AsyncCallback(overdue, {"name": "missed"})),
        DeadlineAlert(DeadlineReference.DAGRUN_LOGICAL_DATE, timedelta(hours=1), SyncCallback(Page)),
    ],
):
    empty("work")

with DAG("invoice", schedule=None):
    later = datetime.now(UTC) + timedelta(days=3)
    trigger = standard("operators.trigger_dagrun.TriggerDagRunOperator")
    trigger(task_id="plan", trigger_dag_id="reminder", run_after=later)
    trigger(task_id="dated", trigger_dag_id="reminder", run_after=later, logical_date="2026-03-01T00:00:00Z")

with DAG("reminder", schedule=None):
    empty("send")


with DAG(
    "restless",
    schedule="@continuous",
    start_date=datetime(2026, 3, 1, tzinfo=UTC),
    max_active_runs=1,
    max_consecutive_failed_dag_runs=1,
):

    @task
    def poll(data_interval_start=None, data_interval_end=None, prev_data_interval_end_success=None, dag_run=None):
        dates = [
            at.timestamp() if at else None
            for at in (data_interval_start, data_interval_end, prev_data_interval_end_success)
        ]
        assert mark("polled", [dag_run.run_id.partition("__")[0], *dates]) < 3

    poll()

with DAG(
    "statements",
    schedule="@daily",
    start_date=datetime(2026, 3, 1, tzinfo=UTC),
    end_date=datetime(2026, 3, 4, tzinfo=UTC),
):

    @task
    def send(ti=None, dag_run=None, ds=None):
        mark("statements", [dag_run.run_type.value, ti.xcom_pull(task_ids="send", include_prior_dates=True)])
        return ds

    send()

with DAG("pages", schedule=None):

    @task_group
    def fetch():
        empty("store", outlets=[Asset("pages")])

    fetch.loop(max_iterations=1, until=lambda: True)
    trigger(task_id="undated", trigger_dag_id="on_pages", logical_date=None)

with DAG("on_pages", schedule=[Asset("pages")]):

    @task
    def read(dag_run=None):
        sources = [event.source_task_id for event in dag_run.consumed_asset_events]
        mark("on_pages", [dag_run.run_type.value, dag_run.logical_date, sources])

    read()


with DAG("seasonal", schedule="@daily", start_date=datetime(2026, 3, 1), end_date=datetime(2026, 3, 9), catchup=False):
    task(lambda: None, task_id="always")()
    task(lambda: None, task_id="launched", start_date=datetime(2026, 3, 3))()
    task(lambda: None, task_id="retired", end_date=datetime(2026, 3, 4))()

with DAG("impersonates", schedule=None):
    task(lambda: None, task_id="same", run_as_user=getpass.getuser())()
    task(lambda: mark("impersonated", True), task_id="other", run_as_user="etl-of-airflow", retries=2)()
