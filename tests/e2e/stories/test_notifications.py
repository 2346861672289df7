"""Events and the death of who delivers them: every key comes, at least once, whoever leads (R23)."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from agent.client.client import path
from tests.e2e.cluster import Cluster, submit, wait_final
from tests.e2e.endpoint import Endpoint, taking
from tests.framework.waiting import until

JOB = """version: 2
name: told
owner: me
behavior:
  webhook:
    - on: success
      endpoints: [{{url: '{url}/one'}}, {{url: '{url}/two'}}]
task:
  name: shell
  executor: process
  config: {{SCRIPT: 'true'}}
"""
ONCE = 'schedule: {start_date: "2024-01-02", interval: "@once"}\n'


def waiting(three: Cluster, *jobs: str) -> set[str]:
    """Return the keys of the notifications that wait for delivery."""
    events = three.client().get("/api/v1/events", consistent=True)["events"]
    return {one["id"] for one in events if one["job"] in jobs and one["state"] == "waiting"}


def test_a_new_leader_loses_no_event_and_announces_no_problem_again_r23(three: Cluster) -> None:
    with (
        taking() as for_problems,
        taking() as for_events,
        announced_problem(three, for_problems),
        undelivered_events(three, for_events),
    ):
        three.replace_leader()


@contextmanager
def undelivered_events(three: Cluster, endpoint: Endpoint) -> Iterator[None]:
    """Hold back the delivery of ten events. Check afterwards that each arrives."""
    spec = {"path": "told/job.yaml", "yaml": JOB.format(url=endpoint.url)}
    client = three.client()
    client.post(path("projects", "p", "namespaces", "n", "jobs"), {"specs": [spec]}, key="apply")
    runs = {submit(client, "told", f"k{number}") for number in range(5)}
    for run_id in runs:
        wait_final(client, run_id)
    for _path in ("/one", "/two"):
        assert endpoint.asked.acquire(timeout=60)  # it has been sent, and is not known to have come
    before = waiting(three, "told")
    assert len(before) == 10
    yield
    endpoint.opened.set()
    until(lambda: not waiting(three, "told"), "everything is delivered")
    assert {key for _path, key in endpoint.taken} == before
    for at in ("/one", "/two"):
        assert {run for (where, _key), run in endpoint.runs.items() if where == at} == runs
    for agent in three.up:  # whoever is asked knows who was told
        for run_id in runs:
            told = three.client([agent]).get(path("runs", run_id), consistent=True)["events"]
            assert [one["state"] for one in told] == ["delivered"] * 2


@contextmanager
def announced_problem(three: Cluster, endpoint: Endpoint) -> Iterator[None]:
    """Have a problem announced. Check afterwards that it is not announced again, and that its end is."""

    def apply(name: str, error: str) -> None:
        text = JOB.format(url=endpoint.url).replace("on: success", "on: problem").replace("told", name)
        text = text.replace("behavior:", f"{ONCE}behavior:\n  catch_up: true\n  retry: {{count: 0}}")
        spec = {"path": f"{name}/job.yaml", "yaml": text.replace("'true'", f"'echo {error} >&2; exit 1'")}
        three.client().post(path("projects", "p", "namespaces", "n", "jobs"), {"specs": [spec]}, key="apply")

    def told() -> list[tuple[str, str]]:
        return sorted((body["job"], body["state"]) for body in endpoint.bodies.values())

    endpoint.opened.set()
    apply("first", "no such table")
    until(lambda: len(endpoint.taken) == 2 and not waiting(three, "first", "second"), "both endpoints know the problem")
    yield
    apply("second", "permission denied")  # its message shows that the new leader has looked at both
    until(lambda: ("second", "open") in told(), "the new leader announces another problem")
    three.client().post("/api/v1/problems/dismiss", {"project": "p", "jobs": ["first"], "reason": "not needed"})
    until(lambda: ("first", "gone") in told() and not waiting(three, "first", "second"), "the first problem is gone")
    assert told() == [("first", "gone"), ("first", "open"), ("second", "open")]
