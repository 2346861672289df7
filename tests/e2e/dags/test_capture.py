"""A real Airflow with PostgreSQL moves to prime by the commands that prime prints."""

from __future__ import annotations

import json
import os
import re
import shlex
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

import psycopg
import pytest
from aiosmtpd.controller import Controller

from agent.project.airflow.capture.content import read_capture
from tests.e2e.agents import AgentProcess
from tests.e2e.conftest import Start
from tests.e2e.dags.dag_project import OPTIONS, VERSIONS, DagProject
from tests.e2e.documents.reader import chapter, commands_of, document
from tests.e2e.ports import free_ports
from tests.framework.postgresql import NoDatabase, own_server, without_database
from tests.leader.mail_server import MailServer
from tests.plugins.attempts import write
from tests.plugins.real_packages import CACHE

pytestmark = pytest.mark.timeout(1800)
DRIVERS: Final = {"2": "psycopg2-binary", "3": "psycopg2-binary\nasyncpg"}
FERNET_KEYS: Final = {"2": "", "3": "aHVzaC1vZi1mZXJuZXQtaHVzaC1vZi1mZXJuZXQtMTI="}  # 2 needs an old `cryptography`
ORDERS: Final = """\
import os
from datetime import datetime

import psycopg2

try:
    from airflow.sdk import DAG, BaseHook, Variable, task
except ImportError:
    from airflow import DAG
    from airflow.decorators import task
    from airflow.hooks.base import BaseHook
    from airflow.models import Variable

DAYS = {"schedule": "0 2 * * *", "start_date": datetime(2026, 3, 1), "end_date": datetime(2026, 3, 4, 12)}

with DAG("orders", catchup=True, default_args={"email": "oncall@example.com"}, **DAYS):

    @task(pool="warehouse")
    def load(ds=None):
        if ds == "2026-03-04":
            raise ValueError("the shop is closed")
        to = BaseHook.get_connection("my-warehouse")
        with psycopg2.connect(host=to.host, user=to.login, password=to.password, dbname=to.schema) as database:
            row = (ds, Variable.get("shop"), os.environ["REGION"], os.environ["SHOP_PW"])
            database.cursor().execute("INSERT INTO orders VALUES (%s, %s, %s, %s)", row)

    load()

with DAG("retired", catchup=True, **DAYS):
    task(lambda: 1, task_id="one")()
"""
SETTINGS: Final = """\
[core]
load_examples = False
[email]
from_email = etl@example.com
[smtp]
smtp_host = 127.0.0.1
smtp_port = {port}
smtp_starttls = False
smtp_mail_from = etl@example.com
"""
FILL: Final = """\
import json, sys
import airflow, pendulum
from airflow.models import Connection, DagRun, Pool, Variable
from airflow.utils.session import create_session

is_second = airflow.__version__.startswith("2.")
with create_session() as session:
    session.add_all(Connection(**fields) for fields in json.loads(sys.argv[1]))
    session.add_all([Variable(key="shop", val="Köln"), Variable(key="empty", val="")])
    session.add(Pool(pool="warehouse", slots=1, include_deferred=False))
    runs = {1: ("scheduled", "failed"), 2: ("scheduled", "success"), 6: ("manual", "success")}
    for day, (kind, state) in runs.items():
        date = pendulum.datetime(2026, 3, day, 2)
        if is_second:
            dates = {"execution_date": date, "data_interval": (date, date.add(days=1))}
        else:
            dates = {"logical_date": date, "run_after": date, "data_interval": (date, date)}
        session.add(DagRun(dag_id="orders", run_id=f"{kind}__{date.isoformat()}", run_type=kind, state=state, **dates))
"""


@dataclass
class Production:
    """An Airflow without running services, and a terminal in its repository. `docker compose exec` leads to it."""

    root: Path
    python: Path
    variables: dict[str, str]
    own: psycopg.Connection[Any]
    warehouse: psycopg.Connection[Any]
    mail: MailServer
    shown: list[str] = field(default_factory=list)

    def airflow(self, *words: str, stdin: str = "", **changed: str) -> str:
        """Run its Python, and return stdout."""
        command = [self.python, *words]
        variables = self.variables | changed
        done = subprocess.run(command, env=variables, input=stdin, capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stderr + done.stdout
        return done.stdout

    def type(self, command: str, agent: AgentProcess, code: int = 0) -> str:
        """Run a line of shell, and return all its output."""
        path = os.pathsep.join((str(self.root / "bin"), str(Path(sys.executable).parent), os.environ["PATH"]))
        variables = {**os.environ, "PATH": path, "PRIME_PYTHON_CACHE": str(CACHE), "PRIME_HOST": agent.url}
        done = subprocess.run(
            ["sh", "-c", command], cwd=self.root / "moved", env=variables, capture_output=True, text=True, check=False
        )
        assert done.returncode == code, f"{command}\n{done.stdout}{done.stderr}"
        self.shown.append(done.stdout + done.stderr)
        return self.shown[-1]

    def files(self) -> dict[Path, int]:
        """Return what its home has, with the times of the last changes."""
        return {path: path.stat().st_mtime_ns for path in (self.root / "airflow").rglob("*")}


@pytest.fixture(params={version[0]: version for version in VERSIONS}.values())
def production(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Production]:
    version = request.param
    packages = DagProject(tmp_path, None, version, [])
    with_drivers = packages.python(DRIVERS[version[0]], PYTHON=str(packages.python().resolve()))
    drivers = next(with_drivers.parents[1].glob("lib/*/site-packages"))
    with ExitStack() as stack:
        try:
            url = stack.enter_context(own_server()).url
        except NoDatabase as reason:
            without_database(reason)
        warehouse = stack.enter_context(psycopg.connect(url, autocommit=True))
        warehouse.execute("CREATE ROLE airflow LOGIN PASSWORD 'hush-of-airflow'")
        warehouse.execute("CREATE DATABASE airflow OWNER airflow")
        warehouse.execute("CREATE ROLE loader LOGIN PASSWORD 'hush-of-loader'")
        warehouse.execute(
            "CREATE TABLE orders (day text, shop text, region text, pw text); GRANT ALL ON orders TO loader"
        )
        own = stack.enter_context(psycopg.connect(url, dbname="airflow", autocommit=True))
        Path(warehouse.execute("SHOW hba_file").fetchall()[0][0]).write_text("local all all scram-sha-256\n")
        warehouse.execute("SELECT pg_reload_conf()")
        mail = MailServer(*free_ports(1))
        server = Controller(mail, "127.0.0.1", mail.port, ready_timeout=60)
        server.start()
        stack.callback(server.stop)
        database = f"postgresql+psycopg2://airflow:hush-of-airflow@/airflow?host={warehouse.info.host}"
        variables = {
            "PATH": os.defpath,
            "PYTHONPATH": str(drivers),
            "AIRFLOW_HOME": str(tmp_path / "airflow"),
            "AIRFLOW__DATABASE__SQL_ALCHEMY_CONN": database,
            "AIRFLOW__CORE__FERNET_KEY": FERNET_KEYS[version[0]],
            "AIRFLOW_CONN_AIRFLOW_DB": database,
            "REGION": "eu-west-1",
            "SHOP_PW": "hush-of-shop",
        }
        made = Production(tmp_path, packages.python(), variables, own, warehouse, mail)
        _fill(made)
        yield made


def _fill(production: Production) -> None:
    """Create the repository, the home and the database."""
    root = production.root
    laptop = {"image": "apache/airflow:2.10.5", "volumes": ["./dags:/opt/airflow/dags"], "environment": ["REGION=none"]}
    assignments = shlex.join(f"{name}={value}" for name, value in production.variables.items())
    files = {
        "moved/compose.yaml": json.dumps({"services": {"airflow-scheduler": laptop}}),
        "moved/dags/orders.py": ORDERS,
        "airflow/airflow.cfg": SETTINGS.format(port=production.mail.port),
        "bin/docker": f'#!/bin/sh\nshift 5\nexec env -i {assignments} {production.python} "$@"\n',
    }
    write(root, {name: text.encode() for name, text in files.items()})
    (root / "bin/docker").chmod(0o755)
    shutil.copytree(root / "moved/dags", root / "airflow/dags")
    (root / "moved/dags/draft.py").write_text(ORDERS.replace('"orders"', '"draft"').partition('with DAG("retired"')[0])
    warehouse = {"host": production.warehouse.info.host, "login": "loader", "password": "hush-of-loader"}
    smtp = {"host": "127.0.0.1", "port": production.mail.port, "extra": '{"disable_tls": true, "disable_ssl": true}'}
    connections = [
        {"conn_id": "my-warehouse", "conn_type": "postgres", "schema": "postgres", **warehouse},
        {"conn_id": "smtp_default", "conn_type": "smtp", **smtp},
    ]
    production.airflow("-m", "airflow", "db", "migrate")
    production.airflow("-m", "airflow", "dags", "reserialize")
    production.airflow("-c", FILL, json.dumps(connections))
    production.own.execute("UPDATE dag SET is_paused = dag_id <> 'orders'")


def _next_commands(output: str) -> list[str]:
    return re.findall(r"(?m)^next: [^`\n]*`([^`]+)`", output)


def test_an_airflow_moves_by_the_printed_commands(production: Production, start_agent: Start) -> None:
    agent = start_agent("a", "--executors", "process", *OPTIONS)
    guide = chapter(document("docs/from-airflow.md"), "Migrate your repository")
    documented = [one.command for one in commands_of(guide)]
    capture, init = documented[:2]
    before = production.files()
    production.type(capture, agent)
    file = production.root / "airflow.capture"
    assert (production.files(), file.stat().st_mode & 0o777) == (before, 0o600)
    assert [own for own in ("hush-of-airflow", FERNET_KEYS["3"]) if own in file.read_text()] == []
    assert read_capture(file.read_bytes()).left_out == ("AIRFLOW_CONN_AIRFLOW_DB",)

    secrets, plan = _next_commands(production.type(init, agent))
    production.type(secrets, agent)
    planned = production.type(plan, agent, code=5)
    assert re.search(r"only in the project.*: draft\n.*paused in Airflow: retired\n", planned), planned
    apply, again, variables, successes, enable, remove = _next_commands(planned)
    assert "email_on_failure" not in production.type(apply, agent)
    assert "warning: orders was not paused" in production.type(successes, agent)
    production.type(enable, agent, code=4)
    production.own.execute("UPDATE dag SET is_paused = true")
    production.type(again, agent)
    production.type("echo of-a-trial | prime secret set AIRFLOW_VAR_SHOP --namespace main", agent)
    (reset,) = re.findall("`(prime secret delete .*)`", production.type(variables, agent))
    production.type(reset, agent)
    assert "warning" not in production.type(successes, agent)
    production.type(enable, agent)
    production.type(remove, agent)
    assert documented[2:] == [secrets, plan, apply, again, variables, successes, enable, remove]

    project = DagProject(production.root / "view", agent, "", [])
    runs = project.runs("orders", 4)
    outcomes = [(run["origin"], run["state"]) for run in runs]
    logs = "".join(project.logs(run["id"]) for run in runs)
    assert outcomes[0] == ("external", "failed")
    assert outcomes[1:] == [("external", "success"), ("schedule", "success"), ("schedule", "failed")], logs
    rows = production.warehouse.execute("SELECT * FROM orders").fetchall()
    assert rows == [("2026-03-03", "Köln", "eu-west-1", "hush-of-shop")]
    assert production.mail.recipients == ["oncall@example.com"], logs
    assert (production.mail.mails[0]["From"], b"the shop is closed" in _body(production.mail)) == (
        "etl@example.com",
        True,
    )
    written = [path.read_text() for path in (production.root / "moved").glob("*.*") if path.is_file()]
    assert [text for text in (*production.shown, *written, logs) if "hush" in text] == []
    assert "pool.warehouse: 1" in (production.root / "moved/prime.yaml").read_text()

    script = production.type("prime capture", agent)
    of_worker = read_capture(
        production.airflow("-", stdin=script, AIRFLOW__DATABASE__SQL_ALCHEMY_CONN="sqlite:////none.db").encode()
    )
    assert (sorted(of_worker.unread), of_worker.environment["REGION"]) == (
        ["connections", "dags", "pools", "variables"],
        "eu-west-1",
    )


def _body(mail: MailServer) -> bytes:
    return b"".join(part.get_payload(decode=True) or b"" for part in mail.mails[0].walk())


@pytest.mark.parametrize("version", VERSIONS)
def test_a_plan_warns_of_failure_mails_without_a_server(start_agent: Start, tmp_path: Path, version: str) -> None:
    project = DagProject(tmp_path, start_agent("a", "--executors", "process", *OPTIONS), version, [])
    dag = "with DAG('{0}', schedule=None, default_args={{'email': 'a@b.c', 'email_on_failure': {1}}}): empty('a')\n"
    header = "from shared import *  # airflow\n"
    server = {"AIRFLOW__SMTP__SMTP_HOST": "localhost", "AIRFLOW_CONN_SMTP_DEFAULT": "smtp://localhost"}
    files = {
        "mails.py": header + dag.format("unserved", True) + dag.format("quiet", False),
        "own/served.py": header + dag.format("served", True),
        "own/this.yaml": json.dumps({"task": {"config": server}}),
    }
    write(project.root / "dags", {name: text.encode() for name, text in files.items()})
    assert re.findall(r"email_on_failure sends nothing.*DAGs: (.*)", project.prime("job", "plan", code=5)) == [
        "unserved"
    ]
