"""The report of the task `dbt` on its way from a pod to its agent."""

from __future__ import annotations

import threading
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest

from agent.jobspec.task_outputs import decode_outputs
from agent.plugins.programs.dbt.report import leave, report_of
from agent.util import dbt_report
from agent.worker.results.output_collector import CollectedOutputs, collect
from prime._contract import VALUE_ROOM
from prime._dbt_contract import REPORT_BYTES_MAX, REPORT_MARK
from tests.jobspec.searches import passwords
from tests.plugins.attempts import write


def collected(root: Path, report: bytes, outputs: str = '{"nodes": 1}') -> CollectedOutputs:
    write(root, {"attempt/out/value": report, "attempt/out/outputs.json": outputs})
    return collect(root, root / "attempt", lambda: passwords("open sesame"))


def test_a_pod_sends_its_report_with_the_results_for_which_its_outputs_have_no_room(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    received = {}

    class Agent(BaseHTTPRequestHandler):
        def do_PUT(self) -> None:
            received[self.path] = self.rfile.read(int(self.headers["Content-Length"]))
            self.send_response(204)
            self.end_headers()

    with HTTPServer(("127.0.0.1", 0), Agent) as server:
        monkeypatch.setenv(VALUE_ROOM, "4000")
        monkeypatch.setenv("OPTIMUS_HOST", f"http://127.0.0.1:{server.server_port}/capability")
        threading.Thread(target=server.handle_request, daemon=True).start()
        leave(report_of({"model.a": "select 'open sesame'"}, {}, {"states": "p"})[0])
    found = collected(tmp_path, received["/capability/value"])
    assert decode_outputs(found.data or b"") == {"nodes": 1, "results": {"states": "p"}}
    assert dbt_report.decode(found.report or b"") == [dbt_report.Node("model.a", "select '***'")]


def test_a_report_ends_at_its_limit() -> None:
    report, left_out = report_of({"failed": "select 1", "large": "x" * REPORT_BYTES_MAX}, {}, None)
    assert (b"select 1" in report, len(report) < 100, left_out) == (True, True, 1)


def test_a_damaged_report_costs_no_outputs(tmp_path: Path) -> None:
    found = collected(tmp_path, REPORT_MARK + b'null\n{"id": "open sesame')
    assert (found.data, found.report, bool(found.note), "sesame" in found.note) == (b'{"nodes":1}', None, True, False)


def test_a_table_whose_name_has_a_secret_is_left_out_and_fails_no_reader(tmp_path: Path) -> None:
    found = collected(tmp_path, b"", '{"rows": 1, "tables": {"open sesame": {"rows": 1, "columns": []}}}')
    assert found == CollectedOutputs(b'{"rows":1}')
