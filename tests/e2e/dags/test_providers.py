"""Real providers against real servers, with the Connections that Airflow has exported."""

from __future__ import annotations

import json
import os
import subprocess
import threading
from base64 import b64encode
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any, Final

import psycopg
import pytest

from agent.client.client import path
from tests.e2e.agents import AgentProcess
from tests.e2e.dags.dag_project import OPTIONS, VERSIONS, DagProject, long
from tests.e2e.ports import free_ports
from tests.framework.postgresql import NoDatabase, own_server, without_database
from tests.framework.s3 import S3, s3

pytestmark = [pytest.mark.timeout(1800), long]
PROVIDERS: Final = ("amazon==9.39.0", "http==6.4.1", "postgres==7.1.2")
PASSWORDS: Final = {name: f'hush/{name}@"ö&1' for name in ("warehouse", "outdated", "lake")} | {"shop-api": "hush/s&1"}
ORDERS: Final = "3 apples, 'ripe'"


class Shop(BaseHTTPRequestHandler):
    """A service that wants a password. It is ready at the third request, so the sensor defers and its trigger polls."""

    server: Any

    def do_GET(self) -> None:
        self.server.asked.append(self.path)
        if self.headers["Authorization"] != "Basic " + b64encode(f"buyer:{PASSWORDS['shop-api']}".encode()).decode():
            self.send_error(401)
        elif self.server.asked.count("/ready") < 3:
            self.send_error(404)
        else:
            self.send_response(200)
            self.end_headers()
            self.wfile.write(ORDERS.encode())

    def log_message(self, *_words: object) -> None:
        """Nothing."""


@dataclass
class Servers:
    database: psycopg.Connection[Any]
    shop: Any
    lake: S3

    def connections(self) -> dict[str, dict[str, Any]]:
        where = {"conn_type": "postgres", "host": self.database.info.host, "login": "loader", "schema": "postgres"}
        aws = {"endpoint_url": self.lake.endpoint, "region_name": "eu-west-1"}
        found = {
            "warehouse": where,
            "outdated": where,
            "shop-api": {"conn_type": "http", "host": "127.0.0.1", "port": self.shop.server_port, "login": "buyer"},
            "lake": {"conn_type": "aws", "login": "key-of-tests", "extra": json.dumps(aws)},
        }
        return {name: {**fields, "password": PASSWORDS[name]} for name, fields in found.items()}


@pytest.fixture(scope="module", params={version[0]: version for version in VERSIONS}.values())
def version(request: pytest.FixtureRequest) -> str:
    """The newest of each major version."""
    return str(request.param)


@pytest.fixture(scope="module")
def servers(version: str, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Servers]:
    with ExitStack() as stack:
        try:
            database = stack.enter_context(psycopg.connect(stack.enter_context(own_server()).url, autocommit=True))
        except NoDatabase as reason:
            without_database(reason)
        database.execute(f"CREATE ROLE loader LOGIN PASSWORD '{PASSWORDS['warehouse']}'")
        database.execute("CREATE TABLE orders (day date, text text); GRANT ALL ON orders TO loader")
        Path(database.execute("SHOW hba_file").fetchall()[0][0]).write_text("local all all scram-sha-256\n")
        database.execute("SELECT pg_reload_conf()")
        shop: Any = stack.enter_context(ThreadingHTTPServer(("127.0.0.1", 0), Shop))
        shop.asked = []
        threading.Thread(target=shop.serve_forever).start()
        stack.callback(shop.shutdown)
        yield Servers(database, shop, stack.enter_context(s3(*free_ports(1), tmp_path_factory.mktemp(version))))


def export(connections: dict[str, dict[str, Any]], python: Path, home: Path) -> Path:
    """Store Connections in a new Airflow, and return the file to which it exports them."""
    home.mkdir()
    (home / "given.json").write_text(json.dumps(connections))
    variables = {**os.environ, "AIRFLOW_HOME": str(home), "AIRFLOW__CORE__LOAD_EXAMPLES": "False"}
    variables["AIRFLOW__CORE__FERNET_KEY"] = ""  # Airflow 2 cannot encrypt with the newest `cryptography`
    for words in ("db migrate", "connections import given.json", "connections export connections.json"):
        subprocess.run([python, "-m", "airflow", *words.split()], cwd=home, env=variables, check=True)
    return home / "connections.json"


@pytest.fixture(scope="module")
def project(version: str, servers: Servers, tmp_path_factory: pytest.TempPathFactory) -> Iterator[DagProject]:
    root = tmp_path_factory.mktemp("dags")
    agent = AgentProcess(root / "agent", "--executors", "process", "--slots", "4", *OPTIONS)
    agent.start()
    try:
        made = DagProject(root, agent, version, ["providers.py"])
        with (made.root / "requirements.txt").open("a") as file:
            file.writelines(f"apache-airflow-providers-{one}\n" for one in PROVIDERS)
            file.write("aiobotocore\nvirtualenv\n")
        quiet = {"AWS_EC2_METADATA_DISABLED": "true", "VIRTUALENV_NO_PERIODIC_UPDATE": "1"}  # they ask no other host
        (made.root / "dags/this.yaml").write_text(json.dumps({"task": {"config": quiet}}))
        made.prime("secret", "import", str(export(servers.connections(), made.python(), root / "airflow")))
        made.apply()
        yield made
    finally:
        agent.leave()


def shown(project: DagProject, run_id: str) -> str:
    """Return all that a viewer can read of a run, and the agent's log."""
    client, run = project.agent.client(), project.agent.run(run_id)
    outputs = [
        client.get(path("runs", run_id, "outputs"), instance=one["name"], attempt=attempt["number"])
        for one in run["instances"]
        for attempt in one["attempts"]
    ]
    return project.logs(run_id) + json.dumps([run, outputs]) + project.agent.log.read_text()


def test_operators_and_deferred_sensors_reach_their_servers(project: DagProject, servers: Servers) -> None:
    run = project.start("providers")
    project.agent.wait_state(run, "copied", ["up_for_retry", "failed"])
    servers.lake.files().pipe("logs/2026-03-02/done", b"")
    states = {"success": "copied copy fetch ready report store"}
    assert project.result(run) == ("success", states), project.logs(run)
    assert servers.database.execute("SELECT day::text, text FROM orders").fetchall() == [("2026-03-02", ORDERS)]
    assert servers.lake.files().cat("logs/2026-03-02/orders") == ORDERS.encode()
    assert project.marked("rows") == [[["date", "2026-03-02"], ["Decimal", "1.5"], ["str", ORDERS]]]
    attempts = {one["name"]: len(one["attempts"]) for one in project.agent.run(run)["instances"]}
    assert [attempts[name] for name in ("ready", "fetch", "copied")] == [2, 2, 2]
    assert "hush" not in shown(project, run)


def test_no_password_reaches_a_log(project: DagProject) -> None:
    run = project.start("careless")
    assert project.result(run) == ("failed", {"failed": "refused shows"})
    assert 'password authentication failed for user "loader"' in project.log(run, "refused")[-1]
    log = project.log(run, "shows")
    assert (sum("printed ***" in line for line in log), sum("logged ***" in line for line in log)) == (3, 3)
    assert log[-1] == "ValueError: raised ***"
    assert "hush" not in shown(project, run)


def test_tasks_run_in_a_virtualenv_and_in_another_interpreter(project: DagProject) -> None:
    run = project.start("interpreters")
    assert project.result(run) == ("success", {"success": "external own"}), project.logs(run)
    assert project.marked("external") == ["2026-03-02 2026-03-02 1.16.0"]
    assert any("six has the version 1.16.0" in line for line in project.log(run, "own"))
