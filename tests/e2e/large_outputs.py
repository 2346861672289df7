"""A job for each executor: its task starts a run through the API for tasks, and writes 1 MiB of outputs."""

from __future__ import annotations

import json
from typing import Final

from agent.client.client import path
from prime._contract import OUTPUTS_BYTES_MAX
from tests.e2e.agents import AgentProcess
from tests.framework.docker_engine import IMAGE

LENGTH: Final = OUTPUTS_BYTES_MAX - len('{"text":""}')
SCRIPT: Final = f"""\
$POST "$PRIME_API/api/v1/projects/$PRIME_PROJECT/jobs/started/runs" || exit 1
(printf '{{"text":"'; head -c {LENGTH} /dev/zero | tr '\\0' x; printf '"}}') > "$JOB_DIR/out/outputs.json"
"""
WGET: Final = "wget -q -O /dev/null --header Content-Type:application/json --post-data {}"
CURL: Final = "curl -sSf -o /dev/null -H Content-Type:application/json -d {}"


def check_api_and_outputs(agent: AgentProcess, executor: str) -> None:
    """Run the job, and check what its hook has read and which run its task has started."""
    local = executor == "process"
    image = IMAGE if executor == "docker" else "busybox:1.36"

    def instance(script: str) -> dict[str, object]:
        config = {"SCRIPT": script, "POST": CURL} if local else {"COMMAND": script, "POST": WGET, "IMAGE": image}
        return {"name": plugin, "executor": executor, "config": config}

    plugin = "shell" if local else "container"
    pods = {"run_as_user": 1000, "large_outputs": True}
    common = {"version": 3, "owner": "tests", "metadata": {"kubernetes": pods}}
    hook = {**instance(f"echo {{{{ len .tasks.{plugin}.outputs.text }}}}"), "hooktype": "post"}
    jobs = [
        {**common, "name": "large", "api": True, "task": instance(SCRIPT), "hooks": [hook]},
        {**common, "name": "started", "task": instance("true")},
    ]
    specs = [{"path": f"{job['name']}/job.yaml", "yaml": json.dumps(job)} for job in jobs]
    agent.client().post(path("projects", "p", "namespaces", "n", "jobs"), {"specs": specs})
    run = agent.wait_final(agent.submit("large"))
    assert run["state"] == "success", (run["instances"], agent.output(run["id"], plugin))
    assert agent.output(run["id"], f"{plugin}-hook") == f"{LENGTH}\n".encode()
    (started,) = agent.client().get(path("runs"), job="started")["runs"]
    ended = agent.wait_final(started["id"])
    assert (ended["state"], ended["instances"][0]["attempts"][0]["message"]) == ("success", "")
