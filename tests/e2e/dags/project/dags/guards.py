"""DAGs of Airflow that keep runs from each other, and one that updates assets through an alias."""

import os
import time
from datetime import datetime

import airflow
from shared import DAG, Asset, Variable, empty, mark, task

IS_2 = airflow.__version__.startswith("2.")
if IS_2:
    from airflow.datasets import DatasetAlias as Alias
else:
    from airflow.sdk import AssetAlias as Alias

with DAG("guarded", schedule=None):

    @task(max_active_tis_per_dag=1)
    def load(dag_run=None):
        mark("guarded", dag_run.conf["name"])
        while dag_run.conf["name"] == "held" and not os.path.exists(os.path.join(Variable.get("marks"), "release")):
            time.sleep(0.2)

    load()

with DAG("in_order", schedule=None, catchup=False):
    empty("first", wait_for_downstream=True) >> task(lambda dag_run=None: 1 / dag_run.conf["n"], task_id="second")()

with DAG("by_alias", schedule=None):

    @task(outlets=[Alias("parts"), Alias("pieces")])
    def writes(outlet_events=None, dag_run=None):
        for alias in (Alias("parts"), Alias("pieces")):
            outlet_events[alias].add(Asset(f"s3://parts/{dag_run.conf['part']}"), extra={"rows": 3})

    writes()

with DAG("conflicts", schedule=None):

    @task
    def collides():
        Variable.set("eu/orders", "1")
        mark("collides", Variable.get("eu_orders", None))
        Variable.set("eu_orders", "2")

    @task
    def spare():
        Variable.set("us_orders_FF92C154", "2")  # where 0.30.0 stored us_orders if us/orders existed

    @task
    def reads_spare():
        Variable.get("us_orders", None)

    @task
    def names_path():
        Variable.set("inbox", "/usr/local/" + "airflow/data")
        Variable.get("inbox")

    @task(outlets=[Alias("parts")])
    def large_event(outlet_events=None):
        outlet_events[Alias("parts")].add(Asset("s3://parts/a"), extra={"rows": "x" * 100_000})

    collides()
    spare() >> reads_spare()
    names_path()
    large_event()

for name, schedule in {
    "on_a": [Asset("s3://parts/a")],
    "on_both": Asset("s3://parts/a") & Asset("s3://parts/b"),
    "on_alias": Asset("s3://parts/c") | Alias("pieces"),
}.items():
    with DAG(name, schedule=schedule, start_date=datetime(2026, 1, 1)):
        empty("reads")


def answers(session):
    """Ask in the ways that public DAGs have."""
    from airflow.models import DagRun, TaskInstance
    from airflow.models.dag import get_last_dagrun
    from sqlalchemy import func, or_, select

    runs, tasks = session.query(DagRun), session.query(TaskInstance).filter_by(dag_id="guarded")
    (done,) = DagRun.find(dag_id="guarded", state="success")
    latest = select(func.max(DagRun.execution_date)).where(DagRun.dag_id == "guarded").scalar_subquery()
    return [
        [(one.task_id, one.state, one.try_number) for one in done.get_task_instances()],
        [run.conf["name"] for run in runs.filter(DagRun.dag_id.in_(["guarded"])).order_by(DagRun.id.desc())],
        runs.filter(or_(DagRun.dag_id == "guarded", DagRun.dag_id == "asks"), DagRun.end_date.is_(None)).count(),
        tasks.filter(TaskInstance.state == "running").one().dag_run.conf["name"],
        tasks.filter(TaskInstance.execution_date == done.execution_date).one().duration > 0,
        runs.filter(DagRun.dag_id == "guarded", DagRun.execution_date == latest).one().execution_date.day,
        len(get_last_dagrun("guarded", session, include_externally_triggered=True).task_instances),
    ]


def refused(name):
    from airflow.models import DagRun, TaskInstance, XCom
    from airflow.utils.session import create_session

    with create_session() as session:
        {
            "no_dag": lambda: DagRun.find(state="running"),
            "unknown": lambda: DagRun.find(dag_id="elsewhere"),
            "write": lambda: setattr(session.query(DagRun).filter_by(dag_id="guarded").first(), "state", "failed"),
            "text": lambda: session.execute("SELECT * FROM dag_run"),
            "column": lambda: session.query(TaskInstance).filter_by(dag_id="guarded", pool="db").all(),
            "xcom": lambda: session.query(XCom).filter_by(dag_id="guarded").all(),
        }[name]()


with DAG("asks", schedule=None):

    @task
    def waits(dag_run=None):
        if IS_2:
            from airflow.models import DagRun, XCom
            from airflow.utils.session import create_session

            with create_session() as session:
                mark("answers", answers(session))
            mark("release")
            while any(run.state != "success" for run in DagRun.find(dag_id="guarded")):
                time.sleep(0.2)
            XCom.get_many(run_id=dag_run.run_id, dag_ids="asks", task_ids="waits").all()
            dag_run.get_task_instance("waits").refresh_from_db()

    names = ("no_dag", "unknown", "write", "text", "column", "xcom")
    waits() >> [task(refused, task_id=name)(name) for name in names]
