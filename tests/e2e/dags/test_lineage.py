"""The tasks of DAGs send OpenLineage events through Airflow's provider."""

from __future__ import annotations

import json
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any

import pytest

from tests.e2e.conftest import Start
from tests.e2e.dags.dag_project import OPTIONS, SECRETS, VERSIONS, DagProject, long

pytestmark = [pytest.mark.timeout(1800), pytest.mark.system, long]
Catalog = tuple[str, list[dict[str, Any]]]
DAG = """\
from shared import DAG, Asset, task  # for airflow

with DAG("orders", schedule=None):
    load = task(lambda: 1, task_id="load", outlets=[Asset("file://lake/orders")])
    load() >> task(lambda: 1 / 0, task_id="check")()
"""


@pytest.fixture
def catalog() -> Iterator[Catalog]:
    """The URL of a receiver, and its events with their `Authorization`."""
    events = []

    class Receiver(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            event = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
            events.append({**event, "login": self.headers["Authorization"]})
            self.send_response(201)
            self.end_headers()

    with ThreadingHTTPServer(("127.0.0.1", 0), Receiver) as server:
        threading.Thread(target=server.serve_forever).start()
        yield f"http://127.0.0.1:{server.server_port}", events
        server.shutdown()


@pytest.mark.parametrize("version", VERSIONS)
@pytest.mark.parametrize("warm", ["true", "false"])
def test_each_task_reports_its_start_and_its_end(
    start_agent: Start, tmp_path: Path, catalog: Catalog, version: str, warm: str
) -> None:
    url, events = catalog
    project = DagProject(tmp_path, start_agent("a", "--executors", "process", *OPTIONS), version, [])
    (project.root / "dags/orders.py").write_text(DAG)
    (project.root / "requirements.txt").write_text(f"apache-airflow=={version}\napache-airflow-providers-openlineage\n")
    settings = json.loads((project.root / "optimus.yaml").read_text())
    env = {"OPENLINEAGE_URL": url, "OPENLINEAGE_API_KEY": "{{ .secret.SMTP }}", "WARM_START": warm}
    settings["namespaces"][0]["airflow"] |= {"env": env}
    (project.root / "optimus.yaml").write_text(json.dumps(settings))
    project.apply()
    run = project.start("orders")
    assert project.result(run) == ("failed", {"success": "load", "failed": "check"}), project.logs(run)
    seen, log = [f"{one['job']['name']} {one['eventType']}" for one in events], project.logs(run)
    assert seen == ["orders.load START", "orders.load COMPLETE", "orders.check START", "orders.check FAIL"], log
    reports_outlets = not version.startswith("2.10.")  # the last provider for that version leaves datasets out
    assert [one["name"] for one in events[1]["outputs"]] == (["/orders"] if reports_outlets else [])
    assert len({one["run"]["runId"] for one in events}) == 2
    assert {one["login"] for one in events} == {f"Bearer {SECRETS['SMTP']}"}
    assert "cold start" not in log
