"""The rules of docs/reference/watchers.md on one real agent. The watchers of `shop` run side by side."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import pytest
import urllib3

from tests.e2e.agents import AgentProcess
from tests.e2e.watchers.shop import Shop
from tests.framework.waiting import until

JOBS: Final = """
def orders(queue_name: prime.Secret):
    yield from read(queue_name)

@prime.job(trigger={"watch": {"function": orders, "every": 1}}, behavior={"max_active_runs": 1},
           env={"ORDER": "{{ toJson .params.event }}"})
def ship(event, run):
    write("ship", event, run.id)


def numbers(cursor: prime.State):
    first, cursor["last"] = cursor["last"] + 1, 3
    return [prime.Event(str(number), number) for number in range(first, 4)]

@prime.job(trigger={"watch": {"function": numbers, "every": 1, "state": {"last": 0}}})
def count(event):
    write("count", event)


async def changes():
    for event in read("changes"):
        yield event

@prime.job(trigger={"watch": {"function": changes, "every": 1, "ordered": True}})
def merge(event):
    if event == "bad" and not (DATA / "fixed").exists():
        raise ValueError("cannot merge")
    write("merge", event)


def poisoned():
    try:
        yield prime.Event("m1", {"at": {1}})
    finally:
        write("closed")

@prime.job(trigger={"watch": poisoned})
def parse(event):
    write("parse", event)


def stuck():
    time.sleep(600)

@prime.job(trigger={"watch": {"function": stuck, "patience": 8}})
def never(event): ...
"""


@pytest.fixture(scope="module")
def agent(tmp_path_factory: pytest.TempPathFactory) -> Iterator[AgentProcess]:
    one = AgentProcess(tmp_path_factory.mktemp("watchers") / "agent")
    one.start()
    yield one
    one.leave()


@pytest.fixture(scope="module")
def shop(agent: AgentProcess, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Shop]:
    shop = Shop(agent, tmp_path_factory.mktemp("shop"))
    shop.define(JOBS)
    assert "`prime secret set QUEUE_NAME`" in shop("job", "plan", code=5)
    shop("project", "apply")
    agent.client().put("/api/v1/projects/shop/secrets/QUEUE_NAME", {"value": "the-orders"})
    for command, code in (("plan", 5), ("apply", 0)):
        assert "ship starts reading jobs.jobs:orders" in shop("job", command, code=code)
    yield shop
    shop.end()


def test_p2_each_key_gets_one_run_in_order_and_a_changed_body_only_warns(shop: Shop) -> None:
    for number in (1, 2, 1, 3, 4, 5):
        shop.send("the-orders", f"order {number}", {"id": number})
    shop.send("the-orders", "order 2", {"id": 99})
    until(lambda: shop.queued("the-orders") == 0, "all messages are acknowledged")
    runs = shop.wait_runs("ship", "success", 5)
    assert shop.written("ship") == [[{"id": number}, run["id"]] for number, run in enumerate(runs, 1)]
    assert {run["origin"] for run in shop.runs("ship")} == {"event"}
    assert len(shop.runs("ship")) == 5

    status = until(lambda: (one := shop.watchers()["ship"])["note"] and one, "the warning is reported")
    assert (status["state"], status["source"], status["last_event_run"]) == (
        "watching",
        "jobs.jobs:orders",
        runs[-1]["id"],
    )
    assert "order 2" in status["note"]
    (attempt,) = shop.agent.run(status["run"])["instances"][0]["attempts"]
    assert attempt["lends_slot"]
    metrics = urllib3.request("GET", f"{shop.agent.url}/metrics").data.decode()
    (line,) = (one for one in metrics.splitlines() if 'timestamp_seconds{job_name="ship"' in one)
    assert float(line.split()[-1]) > 0

    shop("job", "disable", "ship", "--reason", "stocktaking")
    ended = shop.agent.wait_final(status["run"])
    assert ended["state"] == "success"
    assert "order 2" in ended["instances"][0]["attempts"][0]["message"]
    assert shop.watchers()["ship"]["state"] == "disabled"


def test_a_cursor_is_saved_and_rewinding_it_runs_the_events_again(shop: Shop) -> None:
    until(lambda: json.loads(shop("job", "state", "count").splitlines()[0]) == {"last": 3}, "the state is saved")
    assert sorted(shop.wait_written("count", 3)) == [[1], [2], [3]]
    shop("job", "state", "count", "--set", '{"last": 1}', "--reason", "reload")
    assert sorted(shop.wait_written("count", 5)) == [[1], [2], [2], [3], [3]]


def test_an_ordered_event_waits_until_the_failed_one_before_it_has_succeeded(shop: Shop) -> None:
    for number, body in enumerate(("first", "bad", "last")):
        shop.send("changes", str(number), body)
    (failed,) = shop.wait_runs("merge", "failed")
    until(lambda: failed["id"] in (shop.watchers()["merge"]["blocked"] or ""), "the failed run blocks the watcher")
    assert (shop.written("merge"), shop.queued("changes")) == ([["first"]], 1)
    assert failed["id"] in shop("job", "rename", "merge", "combine", code=4)
    (shop.data / "fixed").touch()
    shop("run", "retry", failed["id"])
    assert shop.wait_written("merge", 3) == [["first"], ["bad"], ["last"]]


def test_an_event_that_is_not_json_gets_one_failed_run_and_is_not_acknowledged(shop: Shop) -> None:
    (failed,) = shop.wait_runs("parse", "failed")
    assert "m1 is not JSON" in shop.log(failed)
    assert shop.wait_watcher("parse", "failing")["last_check_at"] is None
    assert failed["id"] in shop("problems", "-o", "json")
    assert f"dismiss --run {failed['id']}" in shop("run", "retry", "parse", "--events", "--latest")
    assert len(shop.runs("parse")) == 1
    assert shop.written("closed") == shop.written("parse") == []


def test_a_silent_watcher_fails_its_run_and_shows_where_it_is_stuck(shop: Shop) -> None:
    def silent() -> list[str]:
        started = (run for run in shop.runs("never--watch") if run["state"] == "failed" and run["started_at"])
        return [shop.log(run) for run in started]

    log = until(silent, "the watcher fails")[0]
    assert "silent for 8 seconds" in log
    assert "in stuck" in log


def test_exec_prints_one_event_and_local_runs_read_nothing(
    agent: AgentProcess, tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    shop = Shop(agent, tmp_path, "laptop")
    shop.define(ONE_JOB)
    shop.send("orders", "a", {"id": 1})
    assert "reads the real source" in shop("job", "exec", "ship--watch")
    assert json.loads(capfd.readouterr().out) == {"key": "a", "body": {"id": 1}}
    shop("job", "run", "ship", "--local", "--param", "event=7")
    case = {
        "name": "an order",
        "at": "2020-01-02T00:00:00Z",
        "with": {"params": {"event": 8}},
        "given": {"all": "real"},
    }
    (shop.folder / "jobs/ship.test.yaml").write_text(json.dumps({"version": 1, "job": "ship", "tests": [case]}))
    assert "1 passed" in shop("test")
    assert (shop.written("ship"), shop.written("calls"), shop.queued("orders")) == ([[7], [8]], [[]], 1)


ONE_JOB: Final = """
def orders():
    write("calls")
    yield from read("orders")

@prime.job(trigger={"watch": {"function": orders, "every": 1}})
def ship(event):
    write("ship", event)
"""


def test_p2_a_watcher_follows_its_job_through_a_rename_and_goes_with_the_trigger(
    agent: AgentProcess, tmp_path: Path
) -> None:
    shop = Shop(agent, tmp_path, "moving")
    other = "\n@prime.job(name='{}')\ndef other(): ...\n"
    shop.define(ONE_JOB + other.format("ship--watch"))
    assert "ship--watch is taken by the watcher" in shop("job", "validate", code=1)
    shop.apply(ONE_JOB + other.format("clock--watch"))
    shop.send("orders", "a", 1)
    shop.wait_runs("ship", "success")
    assert "is the watcher of ship" in shop("job", "delete", "ship--watch", code=4)
    assert "needs the name clock--watch" in shop("job", "rename", "ship", "clock", code=4)

    shop.define(ONE_JOB.replace("def ship", "def clock"))
    assert "needs the name clock--watch" in shop("job", "apply", "--leave", "ship", code=4)

    shop("job", "rename", "ship", "deliver")
    renamed = ONE_JOB.replace("def ship", "def deliver")
    shop.apply(renamed, "--prune", "--yes")
    assert [(job, one["watcher"]) for job, one in shop.watchers().items()] == [("deliver", "deliver--watch")]
    shop.wait_runs("deliver--watch", "success")
    shop.send("orders", "a", 1)
    shop.send("orders", "b", 2)
    until(lambda: shop.queued("orders") == 0, "both messages are acknowledged")
    assert [run["job"] for run in shop.runs("deliver")] == ["ship", "deliver"]
    assert shop.wait_written("ship", 2) == [[1], [2]]

    running = shop.watchers()["deliver"]["run"]
    assert "deliver stops watching" in shop.apply("@prime.job\ndef deliver(): ...\n")
    assert [job["name"] for job in agent.client().get("/api/v1/projects/moving/jobs")["jobs"]] == ["deliver"]
    assert agent.wait_final(running)["state"] == "success"
