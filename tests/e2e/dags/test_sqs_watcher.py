"""The Amazon provider's SQS trigger on three agents, through a deployment and a drain."""

from __future__ import annotations

import time
from pathlib import Path

import pytest

from agent.client.client import path
from tests.e2e.cluster import Cluster, carry_out
from tests.e2e.dags.dag_project import OPTIONS, PATIENCE_S, DagProject, long
from tests.e2e.dags.sqs_project import new_queue, sqs_project
from tests.e2e.ports import free_ports
from tests.framework.s3 import s3
from tests.framework.waiting import until

pytestmark = [pytest.mark.timeout(1800), long]

MESSAGES = 200


def watcher_run(project: DagProject) -> str | None:
    """Return the run of the watcher, if it is reading."""
    (watcher,) = project.agent.client().get(path("projects", "moved", "watchers"))["watchers"]
    return watcher["run"] if watcher["state"] == "watching" else None


def test_each_message_is_delivered_once(tmp_path: Path) -> None:
    three = Cluster(tmp_path)
    for member in three.members:
        member.options += OPTIONS
    with s3(free_ports(1)[0], tmp_path) as server:
        url, send = new_queue(server, "orders")
        unsent = [f"order-{number}" for number in range(MESSAGES)]
        expected = sorted(unsent)

        def send_until_replaced(run_id: str) -> str:
            """Keep the trigger busy while its run ends and the next one starts."""
            while (current := watcher_run(project)) in (None, run_id):
                for body in unsent[:3] if len(unsent) > MESSAGES // 10 else ():
                    send(body)
                    unsent.remove(body)
                time.sleep(1)
            return current

        try:
            three.start()
            project = sqs_project(tmp_path, three.members[0], server, url)
            project.apply()
            first = until(lambda: watcher_run(project), "the watcher reads", PATIENCE_S)
            for _ in range(MESSAGES // 2):
                send(unsent.pop())

            with (project.root / "dags/queued.py").open("a") as file:
                file.write("\nVERSION = 2\n")
            project.prime("job", "apply")
            second = send_until_replaced(first)

            home = project.agent.run(second)["instances"][0]["attempts"][-1]["agent"]
            project.agent = next(one for one in three.members if one.id != home)
            carry_out(project.agent.client(), path("cluster", "agents", home, "drain"))
            third = send_until_replaced(second)
            for body in unsent:
                send(body)

            until(lambda: len(project.marked("shipped")) >= MESSAGES, "all messages are shipped", PATIENCE_S)
            assert sorted(body for body, _run, _at in project.marked("shipped")) == expected
            assert [project.agent.run(run)["state"] for run in (first, second)] == ["success", "success"]
            project.prime("job", "disable", "queued", "--reason", "the test has ended")
            assert project.result(third)[0] == "success"
        finally:
            three.stop()
            for member in three.members:
                member.leave()
