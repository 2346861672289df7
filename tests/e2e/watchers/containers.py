"""A watcher in the image of `python_jobs.py`, for the tests with Docker and Kubernetes."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Final

from agent.client.client import path
from tests.e2e.agents import AgentProcess
from tests.e2e.python_jobs import IMAGE
from tests.e2e.watchers.shop import Shop
from tests.framework.waiting import until

JOBS: Final = """
def numbers(cursor: prime.State):
    while cursor["last"] < 2:
        cursor["last"] += 1
        yield prime.Event(str(cursor["last"]), cursor["last"])

@prime.job(
    trigger={{"watch": {{"function": numbers, "state": {{"last": 0}}}}}},
    task={{"executor": "{executor}", "config": {{"IMAGE": "{image}"}}}},
    metadata={{"kubernetes": {{"run_as_user": 1000}}}},
)
def count(event):
    print("counted", event)
"""


def check_watcher(agent: AgentProcess, root: Path, executor: str) -> None:
    """Run a watcher under a policy that allows only this executor and one slot, which the watcher must release."""
    agent.token = agent.token or agent.client().post(path("tokens"), {"name": "root", "role": "admin"})["token"]
    policy = {"namespaces": {"shop/n": {"executors": [executor], "slots": 1, "unfinished_runs": 2}}}
    agent.client().put(path("access", "file"), {"path": "access.yaml", "yaml": json.dumps(policy)})
    shop = Shop(agent, root)
    shop.apply(JOBS.format(executor=executor, image=IMAGE))
    assert [shop.log(run) for run in shop.wait_runs("count", "success", 2)] == ["counted 1\n", "counted 2\n"]
    until(lambda: '{"last": 2}' in shop("job", "state", "count"), "the state is saved")
    run_id = shop.watchers()["count"]["run"]
    shop("job", "disable", "count", "--reason", "done")
    (task,) = agent.wait_final(run_id)["instances"]
    assert (task["state"], task["executor"], len(task["attempts"])) == ("success", executor, 1)
    assert "used more than half of its limit unfinished_runs" in shop.log({"id": run_id})
