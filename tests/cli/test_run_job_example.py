"""examples/run_job.py starts one run however often it is repeated, and waits for its end."""

from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path

import pytest

from tests.cli.project import Prime, shell_job
from tests.cli.server import drops, problem, says, serving
from tests.e2e.agents import AgentProcess

pytestmark = pytest.mark.e2e
EXAMPLE = Path(__file__).parents[2] / "examples" / "run_job.py"


def run_job(hosts: str, *words: str) -> tuple[int, list[str]]:
    command = [sys.executable, "-I", "-S", str(EXAMPLE), *words]
    done = subprocess.run(
        command, env={"PRIME_HOST": hosts, "PRIME_TOKEN": ""}, capture_output=True, text=True, check=False
    )
    assert "Traceback" not in done.stderr
    return done.returncode, done.stdout.split()


def test_p2_the_same_key_gives_the_same_run(applied: Prime, agent: AgentProcess, folder: Path) -> None:
    shell_job(folder, "load", f"echo ran >> {folder}/ran; exit {{{{ .params.code }}}}", "params: {code: {}}\n")
    project = applied("job", "apply", "-o", "json").json()["project"]
    first, again = (run_job(agent.url, project, "load", "order-1", "code=0") for _ in range(2))
    assert first == again == (0, [first[1][0], "success"])
    assert run_job(agent.url, project, "load", "order-1", "code=3") == (1, []), "the key has another request"
    code, (_run, state) = run_job(agent.url, project, "load", "order-2", "code=3")
    assert (code, state, (folder / "ran").read_text()) == (1, "failed", "ran\nran\n")


def test_a_request_without_a_response_is_repeated_with_its_key_at_the_next_agent() -> None:
    running = says({"run": {"id": "r", "state": "running", "finished_at": None}})
    ended = says({"run": {"id": "r", "state": "success", "finished_at": "2026-03-01T00:00:00Z"}})
    with serving(drops, ended) as one, serving(running, running, problem(503, "no_leader")) as other:
        assert run_job(f"{one.url},{other.url}", "p", "load", "order-1", "a=b=c") == (0, ["r", "success"])
    starts = [
        (request.headers["Idempotency-Key"], json.loads(request.body)) for request in (one.asked[0], other.asked[0])
    ]
    assert starts == [("order-1", {"params": {"a": "b=c"}})] * 2
