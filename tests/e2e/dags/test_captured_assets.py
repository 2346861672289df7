"""The positions in each Airflow version's database, and their import. `make airflow-cutover` plays a whole move."""

from __future__ import annotations

import json
import os
import sqlite3
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, closing
from datetime import UTC, datetime
from pathlib import Path
from typing import Final, NamedTuple

import pytest

from agent.client.client import path
from agent.project.airflow.capture import script
from agent.project.airflow.capture.content import read_capture
from tests.e2e.dags import systems
from tests.e2e.dags.dag_project import PATIENCE_S, VERSIONS, DagProject, long
from tests.framework.postgresql import NoDatabase, own_server, without_database
from tests.framework.waiting import until

pytestmark = pytest.mark.timeout(1800)
DRIVERS: Final = "psycopg2-binary\nasyncpg"
STORY: Final = """\
import airflow, pendulum
from airflow.models import DagModel, DagRun
from airflow.utils.session import create_session
from sqlalchemy import text
import aliased, moved_sets

def write(name, batch):
    assert moved_sets.WRITERS[name].test(run_conf={"batch": batch}).state == "success"

def write_file(name, batch):
    assert aliased.WRITER.test(run_conf={"name": name, "batch": batch}).state == "success"

def dated(at):
    return {"execution_date": at} if airflow.__version__.startswith("2.") else {"logical_date": at, "run_after": at}

def pause(*names):
    with create_session() as session:
        for dag in session.query(DagModel):
            dag.is_paused = dag.dag_id in names

pause()
write("orders", "o1")
write("orders", "o2")
write_file("a", "done")
with create_session() as session:  # a run without a record of its events, as Airflow creates for `Asset.ref`
    kind, now = "dataset" if airflow.__version__.startswith("2.") else "asset", pendulum.now("UTC")
    session.execute(text(f"delete from {kind}_dag_run_queue where target_dag_id = 'by_alias'"))
    run = DagRun("by_alias", "done", run_type=f"{kind}_triggered", state="success", **dated(now))
    run.start_date = now
    session.add(run)
write_file("a", "queued")
pause("report", "notify", "by_alias", "copy", "daily", "on_demand")
write("notices", "n1")
write_file("b", "ignored")
end = pendulum.datetime(2026, 3, 1, 2, 0, 0, 250_000)
date = dated(end)
with create_session() as session:
    last = DagRun("copy", "last", run_type="scheduled", state="success", data_interval=(end, end), **date)
    last.start_date = end.add(minutes=5)
    session.add(last)
    session.add(DagRun("notify", "by_hand", run_type="manual", state="queued", data_interval=(end, end), **date))
    for days, name in ((-1, "failed_before"), (1, "failed_after")):
        at = end.add(days=days)
        session.add(DagRun("copy", name, run_type="scheduled", state="failed", data_interval=(at, at), **dated(at)))

def ran(dag_id, kind, text, state="success", **options):
    at = pendulum.parse(f"2026-03-{text}Z")
    options = {"data_interval": (at.subtract(minutes=1), at), **dated(at), **options}
    run = DagRun(dag_id, f"{kind}__{text}", run_type=kind, state=state, **options)
    run.start_date, run.end_date = at.add(minutes=1), at.add(minutes=2)
    session.add(run)

with create_session() as session:
    first, second = pendulum.datetime(2026, 3, 1), pendulum.datetime(2026, 3, 2)
    due = {} if kind == "dataset" else {"run_after": second}
    ran("daily", "scheduled", "01T00:00:00", data_interval=(first, second), **due)
    ran("daily", "manual", "01T21:00:00.25")
    for minute in range(10, 22):  # more than a capture has, and all after the next scheduled run's logical date
        ran("daily", "manual", f"02T05:{minute}:00")
    session.query(DagModel).filter_by(dag_id="daily").one().next_dagrun = second
    ran("on_demand", f"{kind}_triggered" if kind == "dataset" else "manual", "01T08:00:00.25")
    ran("on_demand", "manual", "01T07:00:00")  # it was created later, but the logical date decides
    ran("on_demand", "manual", "01T09:00:00", "failed")
    if kind == "asset":
        ran("on_demand", "asset_triggered", "01T10:00:00", logical_date=None, data_interval=None)
"""
CURSORS: Final = """\
from datetime import datetime
from shared import DAG, CronDataIntervalTimetable, mark, task

DAYS = {"start_date": datetime(2026, 3, 1), "end_date": datetime(2026, 3, 3), "catchup": True}

@task
def load(**context):
    names = "data_interval_start", "data_interval_end", "start_date", "end_date"
    times = [context[f"prev_{name}_success"] for name in names]
    ti = context["ti"]
    previous = ti.get_previous_dagrun(state="success")
    if "prev_execution_date_success" in context:  # Airflow 2 takes it from the previous task instance
        assert context["prev_execution_date_success"] == previous.execution_date
    assert ti.xcom_pull(key="absent", include_prior_dates=True) is None
    mark(ti.dag_id, [previous.run_id, *(at.strftime("%d %H:%M") for at in times), times[2].microsecond])

with DAG("daily", schedule=CronDataIntervalTimetable("0 0 * * *", "UTC"), **DAYS) as DAILY:
    load()

with DAG("on_demand", schedule=None) as ON_DEMAND:
    load()
"""
CONTINUOUS: Final = """\
from datetime import datetime
from shared import DAG, mark, task  # airflow

with DAG("copy", schedule="@continuous", start_date=datetime(2026, 1, 1), max_active_runs=1):

    @task(doc="include_prior_dates")
    def rows(data_interval_start=None, prev_data_interval_end_success=None, prev_start_date_success=None):
        times = data_interval_start, prev_data_interval_end_success, prev_start_date_success
        mark("copied", [at and at.timestamp() for at in times])

    rows()
"""
ALIASED: Final = """\
from datetime import datetime
from shared import DAG, Asset, task

try:
    from airflow.sdk import AssetAlias
except ImportError:
    from airflow.datasets import DatasetAlias as AssetAlias

FILES = AssetAlias("files")

with DAG("write_file", schedule=None) as WRITER:

    @task(outlets=[FILES])
    def write(dag_run=None, outlet_events=None):
        outlet_events[FILES].add(Asset(f"s3://files/{dag_run.conf['name']}"), extra={"batch": dag_run.conf["batch"]})

    write()

with DAG("by_alias", schedule=FILES & Asset("rates"), start_date=datetime(2026, 1, 1)):
    task(lambda: None, task_id="read")()
"""


class Airflow(NamedTuple):
    """An Airflow without running services."""

    project: DagProject
    python: Path
    variables: dict[str, str]

    def run(self, *words: str) -> bytes:
        done = subprocess.run([self.python, *words], env=self.variables, capture_output=True, check=False)
        assert done.returncode == 0, (done.stdout + done.stderr).decode()[-4000:]
        return done.stdout

    def capture(self) -> Path:
        (file := self.project.root.with_name("airflow.capture")).touch(0o600)
        file.write_bytes(self.run("-c", Path(script.__file__).read_text()))
        return file


def can_test_dags(version: str) -> bool:
    """Return whether `DAG.test` works. That of Airflow 3.2 fails with the current Pydantic."""
    return not version.startswith("3.2.")


def played(root: Path, version: str, database: str) -> Airflow:
    """Return an Airflow with incomplete sets, events that paused DAGs ignored, and an unfinished run."""
    project = DagProject(root, None, version, ["moved_sets.py"])
    (project.root / "dags/copy_rows.py").write_text(CONTINUOUS)
    (project.root / "dags/aliased.py").write_text(ALIASED)
    (project.root / "dags/cursors.py").write_text(CURSORS)
    paths = [project.root / "dags", project.root / "include"]
    if database.startswith("postgresql"):
        (library,) = project.python().parents[1].glob("lib/python3.*")  # the drivers are compiled for one Python
        drivers = project.python(DRIVERS, PYTHON=library.name.removeprefix("python"))
        paths += drivers.parents[1].glob("lib/*/site-packages")
    variables = {
        "PATH": os.defpath,
        "PYTHONPATH": os.pathsep.join(map(str, paths)),
        "AIRFLOW_HOME": str(root / "airflow"),
        "AIRFLOW__CORE__DAGS_FOLDER": str(project.root / "dags"),
        "AIRFLOW__CORE__FERNET_KEY": "",
        "AIRFLOW__CORE__LOAD_EXAMPLES": "False",
        "AIRFLOW__DATABASE__SQL_ALCHEMY_CONN": database,
    }
    airflow = Airflow(project, project.python(), variables)
    airflow.run("-m", "airflow", "db", "migrate")
    airflow.run("-m", "airflow", "dags", "reserialize")
    if can_test_dags(version):
        airflow.run("-c", STORY)
    return airflow


def check(file: Path) -> None:
    capture = read_capture(file.read_bytes())
    assert capture.assets is not None, capture.unread
    assert (sorted(capture.assets.consumers), capture.unread) == (["by_alias", "report"], {})
    (queued,) = capture.assets.consumers["by_alias"].queued
    assert (json.loads(queued.extra), queued.aliases) == ({"batch": "queued"}, ("files",))
    report = capture.assets.consumers["report"]
    assert report.condition == ["all", "orders", "rates"]
    assert [(one.uri, json.loads(one.extra), one.source[0]) for one in report.queued] == [
        ("orders", {"batch": batch}, "write_orders") for batch in ("o1", "o2")
    ]
    counts = {name: len(one.events) for name, one in capture.assets.histories.items()}
    assert counts == {"orders": 2, "notices": 1, "AssetAlias:files": 3}
    named = ("notices", "by_hand", "include_prior_dates", "events of s3://files/b until")
    found = [(note.dag, next(word for word in named if word in note.what)) for note in capture.left_behind]
    assert sorted(found) == [
        ("by_alias", "events of s3://files/b until"),
        ("copy", "include_prior_dates"),
        ("daily", "include_prior_dates"),
        ("notify", "by_hand"),
        ("notify", "notices"),
        ("on_demand", "include_prior_dates"),
    ]
    (success,) = capture.dags["copy"].results
    assert (success.state, success.due.microsecond, success.started_at.minute) == ("success", 250_000, 5)
    assert [one.logical_date.minute for one in capture.dags["daily"].unscheduled] == [*range(21, 11, -1), 0]


@pytest.fixture(scope="module", params=VERSIONS)
def with_sqlite(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> tuple[Airflow, Path]:
    root = tmp_path_factory.mktemp("captured")
    return played(root, request.param, f"sqlite:///{root}/airflow.db"), root / "airflow.db"


def test_every_table_of_airflow_is_captured_irrelevant_or_reported(with_sqlite: tuple[Airflow, Path]) -> None:
    with closing(sqlite3.connect(with_sqlite[1])) as database:
        tables = [name for (name,) in database.execute("select name from sqlite_master where type = 'table'")]
    assert "dag_run" in tables
    assert script.unclassified(tables) == [], "add each to CAPTURED, REPORTED or IRRELEVANT in the capture script"
    assert script.unclassified([*tables, "asset_cursor"]) == ["asset_cursor"]


@pytest.fixture
def with_story(with_sqlite: tuple[Airflow, Path]) -> Airflow:
    if not can_test_dags(with_sqlite[0].project.version):
        pytest.skip("this Airflow cannot run a DAG without its services")
    return with_sqlite[0]


def test_a_capture_has_the_waiting_events_and_names_what_stays_behind(with_story: Airflow) -> None:
    check(with_story.capture())


def check_cursors(project: DagProject) -> None:
    """Check that runs follow Airflow's unscheduled successes, until prime has a later success."""
    assert [run["state"] for run in project.runs("daily", 3)] == ["success"] * 3  # of which one was imported
    assert sorted(project.marked("daily")) == [
        ["manual__01T21:00:00.25", "01 20:59", "01 21:00", "01 21:01", "01 21:02", 250_000],
        ["manual__02T05:21:00", "02 05:20", "02 05:21", "02 05:22", "02 05:23", 0],
    ]
    for at in ("2026-03-02T02:00:00Z", "2026-03-02T03:00:00Z"):
        run_id = project.start("on_demand", at)
        assert project.result(run_id)[0] == "success", project.logs(run_id)
    first, second = project.marked("on_demand")
    kind = "dataset_triggered" if project.version.startswith("2.") else "manual"
    assert first == [f"{kind}__01T08:00:00.25", "01 07:59", "01 08:00", "01 08:01", "01 08:02", 250_000]
    assert second[0] == "manual__2026-03-02T02:00:00+00:00"


def test_prime_completes_the_imported_set_once_and_continues_the_interval(with_story: Airflow) -> None:
    project, file = with_story.project, str(with_story.capture())
    settings = json.loads((project.root / "optimus.yaml").read_text())
    settings["project"]["config"] = {"scheduler": "external"}
    (project.root / "optimus.yaml").write_text(json.dumps(settings))
    with systems.with_agent(project) as agent:
        project.prime("job", "apply")
        project.prime("run", "import", "--capture", file)
        project.prime("job", "enable", "report", "copy", "daily", "on_demand")
        first, *_later = until(lambda: project.marked("copied"), "the first interval", PATIENCE_S)
        project.prime("job", "disable", "copy", "--reason", "it has run")
        end = datetime(2026, 3, 1, 2, 0, 0, 250_000, UTC).timestamp()
        assert first == [end, end, end + 300]

        for batch in ("r1", "r2"):
            assert project.result(project.start("write_rates", batch=batch))[0] == "success"
            project.prime("run", "import", "--capture", file)
        assert project.result(project.start("write_orders", batch="o3"))[0] == "success"
        project.runs("report", 2)
        assert project.marked("reports") == [["o1", "o2", "r1"], ["o3", "r2"]]
        check_cursors(project)
        until(lambda: all(run["finished_at"] for run in agent.client().get(path("runs"))["runs"]), "idle", PATIENCE_S)


@pytest.fixture
def postgresql() -> Iterator[str]:
    with ExitStack() as stack:
        try:
            url = stack.enter_context(own_server()).url
        except NoDatabase as reason:
            without_database(reason)
        yield "postgresql+psycopg2://" + url.partition("://")[2]


@long
@pytest.mark.parametrize("version", {version[0]: version for version in VERSIONS}.values())
def test_the_same_is_read_from_postgresql(tmp_path: Path, postgresql: str, version: str) -> None:
    check(played(tmp_path, version, postgresql).capture())
