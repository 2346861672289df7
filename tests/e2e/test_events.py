"""The examples of docs/events.md on real agents, and one event while the leader dies."""

from __future__ import annotations

import json
import re
import subprocess
from concurrent.futures import ThreadPoolExecutor, as_completed
from functools import partial
from pathlib import Path
from typing import Any, Final

import pytest
import urllib3

from tests.cli.terminal import prime
from tests.e2e.agents import AgentProcess
from tests.e2e.cluster import cluster, run_list
from tests.e2e.documents.reader import commands_of
from tests.framework.packages import need
from tests.framework.waiting import until

ROOT: Final = Path(__file__).parents[2]
SECRET: Final = "0123456789abcdef"
ADDRESS: Final = "http://127.0.0.1:9100"
PROJECT: Final = (
    "version: 1\nproject: {name: shop, config: {executor: process}}\nnamespaces: [{name: n, job: {path: jobs}}]"
)
# The manual of 0.23.0 gave this job as its approval, so it must keep working.
HELD: Final = """\
version: 3
name: publish
owner: data@example.com
dependencies:
  - command: {name: approval, run: "false", every: 1h}
    timeout: 72h
task: {name: shell, config: {SCRIPT: echo published}}
"""

BILLING: Final = {
    "jobs/billing_jobs.py": """\
import prime

@prime.job(trigger={"webhook": {"secret": "SHOP_HOOK"}})
def refund(event):
    print("refund", event["id"])

@prime.job
def invoice(number: int):
    print("invoice", number)
""",
}


class User:
    """A person with a project folder. Its schedules have ended, so only the test starts runs."""

    def __init__(self, agent: AgentProcess, folder: Path, project: str, secret: str) -> None:
        self.agent, self.folder = agent, folder
        ended = 'start="2020-01-01", schedule={"end_date": "2020-01-03"}'
        for path in folder.glob("jobs/*.py"):
            path.write_text(path.read_text().replace('start="2026-01-01"', ended))
        self("project", "apply")
        agent.client().put(f"/api/v1/projects/{project}/secrets/{secret}", {"value": SECRET})
        assert "warning" not in self("job", "apply")

    def __call__(self, *words: str, code: int = 0) -> str:
        done = prime("--host", self.agent.url, *words, folder=self.folder)
        assert done.code == code, done
        return done.out + done.err

    def runs(self, job: str) -> list[Any]:
        """The runs of a job, once all have ended."""
        return [self.agent.wait_final(run["id"]) for run in self.agent.client().get("/api/v1/runs", job=job)["runs"]]


def deliver(url: str, job: str, event: object, key: str) -> Any:
    """The response to an event, None if the sender must try again."""
    headers = {"Authorization": f"Bearer {SECRET}", "Idempotency-Key": key}
    path = "/api/v1/projects/{}/jobs/{}/webhook".format(*job.split("/"))
    try:
        response = urllib3.request("POST", url + path, json=event, headers=headers, timeout=30, retries=False)
    except urllib3.exceptions.HTTPError:
        return None
    assert response.status == 202 or response.status > 500, response.data
    return response.json() if response.status == 202 else None


def test_the_examples_of_the_page_do_what_it_says(agent: AgentProcess, tmp_path: Path) -> None:
    folder = tmp_path / "shop"
    page = (ROOT / "docs/events.md").read_text().replace(ADDRESS, agent.url)
    files = {
        "optimus.yaml": PROJECT,
        **dict(re.findall(r"```\w+\n# (\S+)\n(.*?)```", page, re.DOTALL)),
        **BILLING,
    }
    files["jobs/publish/job.yaml"] = HELD
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)
    user = User(agent, folder, "shop", "SHOP_HOOK")

    need("curl", "curl")
    for shown in 2 * [one for one in commands_of(page) if one.command.startswith("curl")]:
        subprocess.run(["sh", "-c", f"SHOP_HOOK={SECRET}; {shown.command}"], check=True, capture_output=True)
    for _delivery in range(2):
        deliver(agent.url, "shop/refund", {"id": 9}, "refund-9")
        agent.client().post("/api/v1/projects/shop/jobs/invoice/runs", {"params": {"number": 4}}, key="invoice-4")
    (order,), (refund,), (invoice,) = map(user.runs, ("order", "refund", "invoice"))
    last_lines = [agent.output(run["id"], "python", tail=1) for run in (order, refund, invoice)]
    assert last_lines == [b"order 17\n", b"refund 9\n", b"invoice 4\n"]
    assert "event order-17" in user("run", "explain", order["id"])
    user("job", "run", "order", "--param", 'event={"id": "$(a); b"}', "--wait")
    assert agent.output(user.runs("order")[0]["id"], "python") == b"order $(a); b\n"
    case = {"name": "an order", "at": "2020-01-02T00:00:00Z", "with": {"params": {"event": {"id": 17}}}}
    (folder / "jobs/order.test.yaml").write_text(json.dumps({"version": 1, "job": "order", "tests": [case]}))
    assert "1 passed" in user("test")

    for count, job in enumerate(("early", "late"), 1):
        user("job", "run", job, "--wait")
        until(lambda: [run["state"] for run in user.runs("either")] == count * ["success"])  # noqa: B023

    waiting = json.loads(user("job", "run", "publish", "--check-dependencies", "-o", "json"))["run"]["id"]
    until(lambda: any(one["attempts"] for one in agent.run(waiting)["instances"]), "the approval is asked for")
    user("run", "mark", waiting, "success", "--instance", "approval", "--reason", "figures checked")
    assert agent.wait_final(waiting)["state"] == "success"
    assert "figures checked" in user("run", "show", waiting)


@pytest.mark.failover
def test_p2_an_event_that_is_sent_to_three_agents_while_the_leader_dies_gives_one_run(tmp_path: Path) -> None:
    with cluster(tmp_path, short_leases=True) as three, ThreadPoolExecutor(30) as senders:
        leader, keys = three.leader(), [f"event-{number}" for number in range(10)]
        leader.apply("order", "true", extra="trigger: {webhook: {secret: HOOK}}\n")
        leader.client().put("/api/v1/projects/p/secrets/HOOK", {"value": SECRET})
        sent = {senders.submit(deliver, one.url, "p/order", key, key): key for key in keys for one in three.members}
        next(as_completed(sent))  # the other requests are under way
        leader.kill()
        answers = [(key, answer) for request, key in sent.items() if (answer := request.result())]
        for key in keys:
            again = (partial(deliver, one.url, "p/order", key, key) for one in three.up)
            answers += [(key, until(send, "a redelivery")) for send in again]
        runs = {(key, answer["run_id"]) for key, answer in answers}
        assert sorted(key for key, _run in runs) == keys
        for one in three.up:
            assert run_list(one).keys() == {run for _key, run in runs}
