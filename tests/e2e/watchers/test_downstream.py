"""The jobs around a file trigger: following prime's advice gives correct data, judged by what the tasks wrote."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta

import pytest

from tests.e2e.agents import AgentProcess
from tests.e2e.watchers.shop import Shop
from tests.framework.waiting import until

LOAD = """
@prime.job(trigger={"files": {"pattern": f"{DATA}/inbox/*.csv", "every": 1, "settle": 0}}, writes=["raw.sales"])
def load(event):
    path = Path(event["path"])
    amount = int(path.read_text())
    (DATA / "table" / path.name).write_text(str(amount))
    write("load", path.name, amount)
"""
BILL = """
@prime.job(KEYS)
def bill():
    new = sorted((DATA / "table").iterdir())
    write("began")
    while not (DATA / "go").exists():
        time.sleep(0.1)
    for file in new:
        write("bill", file.name)
        file.unlink(missing_ok=True)
"""
REPORT = """
@prime.job(KEYS, window="1d", reads=["raw.sales"])
def report(run):
    write("report", str(run.day), len(list((DATA / "table").glob(f"{run.day}-*"))))
"""


@pytest.fixture(scope="module")
def agent(tmp_path_factory):
    process = AgentProcess(tmp_path_factory.mktemp("downstream") / "agent")
    process.start()
    yield process
    process.leave()


@pytest.fixture
def shop(agent, tmp_path):
    shop = Shop(agent, tmp_path, tmp_path.name.replace("_", "-"))
    (shop.data / "inbox").mkdir()
    (shop.data / "table").mkdir()
    yield shop
    (shop.data / "go").touch()
    shop.end()


def deliver(shop, name, text="1"):
    (shop.data / "draft").write_text(text)
    (shop.data / "draft").rename(shop.data / "inbox" / name)


def test_a_follower_bills_each_file_once_after_its_warning_is_fixed(shop):
    assert "trigger: {success: [load]}" in shop.apply(LOAD + BILL.replace("KEYS", "after=load"))
    trigger = 'trigger={"success": [load]}'
    assert "warning" not in shop.apply(LOAD + BILL.replace("KEYS", trigger))

    deliver(shop, "a.csv")
    shop.wait_written("began", 1)
    deliver(shop, "b.csv")
    deliver(shop, "c.csv")
    shop.wait_runs("load", "success", 3)
    shop.wait_runs("bill", "queued")
    (shop.data / "go").touch()
    shop.wait_runs("bill", "success", 2)
    assert shop.written("bill") == [["a.csv"], ["b.csv"], ["c.csv"]]


def test_a_daily_report_counts_a_late_file_after_its_warning_is_fixed(shop):
    now = datetime.now(UTC).replace(microsecond=0)
    first = now - timedelta(days=2)
    day = str(first.date() - timedelta(days=1))

    def report(ticks, more=""):
        times = [tick.isoformat() for tick in ticks]
        return LOAD + REPORT.replace("KEYS", f"times={times}, start={day!r}, behavior=dict(expect_gaps=True){more}")

    ticks = [first, now + timedelta(days=30)]
    shop.define(report(ticks, ", needs=[load]"))
    assert "[allow: event_dependency]" in shop("job", "apply", code=4)
    assert "[allow: late_events]" in shop.apply(report(ticks))
    assert "[allow: late_events]" in shop("job", "plan"), "also while the job is unchanged"
    assert "[allow:" not in shop.apply(report(ticks, ', allow=["late_events"]'))

    for count, region in enumerate(("north", "south"), 1):
        deliver(shop, f"{day}-{region}.csv")
        shop.wait_runs("load", "success", count)
        shop("backfill", "report", "--day", day, "--again", "--yes", "--wait")
        assert shop.written("report")[-1] == [day, count]

    deliver(shop, f"{day}-west.csv")
    shop.wait_runs("load", "success", 3)
    next_tick = datetime.now(UTC).replace(microsecond=0) + timedelta(seconds=8)
    assert "[allow:" not in shop.apply(report([first, next_tick, ticks[-1]], ', lookback="3d"'))
    until(lambda: [day, 3] in shop.written("report"), "the next tick has reloaded the day")


def test_a_failed_file_names_the_run_that_loaded_its_correction(shop):
    def later_runs():
        events = shop.agent.client().get("/api/v1/problems", project=shop.name, consistent=True)["failed_events"]
        return {event["run"]: event["later_run"] for event in events}

    shop.apply(LOAD)
    deliver(shop, "north.csv")
    shop.wait_runs("load", "success")
    for count, name in enumerate(("north.csv", "south.csv"), 1):
        deliver(shop, name, "n/a")
        failed = [run["id"] for run in shop.wait_runs("load", "failed", count)]
    until(lambda: later_runs() == dict.fromkeys(failed), "an earlier success does not count")

    deliver(shop, "south.csv", "42")
    corrected = shop.wait_runs("load", "success", 2)[-1]["id"]
    assert later_runs() == {failed[0]: None, failed[1]: corrected}
    assert corrected in shop("problems", "-p", shop.name)
    shop("problems", "dismiss", "--run", failed[1], "--reason", "resent")
    assert later_runs() == {failed[0]: None}
    assert shop.written("load") == [["north.csv", 1], ["south.csv", 42]]
