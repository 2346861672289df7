"""`prime.Client()` in a task of a real agent that restarts."""

from __future__ import annotations

import shlex
import sys
from pathlib import Path

from agent.client.client import path
from tests.e2e.conftest import Start
from tests.framework.waiting import until

PROGRAM = """\
import prime
client = prime.Client()
print(client.result(client.run("answer")))
"""


def test_a_task_lends_the_only_slot_to_its_run_and_outlasts_a_restart_of_its_agent_p10(
    start_agent: Start, tmp_path: Path
) -> None:
    agent, gate = start_agent("a", "--slots", "1"), tmp_path / "gate"
    waits = f"while [ ! -e {gate} ]; do sleep 0.2; done"
    agent.apply("answer", f"""{waits}\necho '{{"rows": 42}}' > "$JOB_DIR/out/outputs.json\"""")
    agent.apply("asks", f"{sys.executable} -c {shlex.quote(PROGRAM)}", extra="api: true\n")
    run_id = agent.submit("asks")
    until(lambda: agent.client().get(path("runs"), job="answer", state="running")["runs"])
    agent.kill()
    gate.touch()
    agent.start()
    run = agent.wait_final(run_id)
    assert (run["state"], agent.output(run_id)) == ("success", b"{'rows': 42}\n")
    assert len(run["instances"][0]["attempts"]) == len(agent.client().get(path("runs"), job="answer")["runs"]) == 1
