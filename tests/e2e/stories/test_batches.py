"""Backfills in batches on three agents: every day keeps its own run, state and data (P2, P13)."""

from __future__ import annotations

import json
import re
from datetime import UTC, datetime, timedelta
from zoneinfo import ZoneInfo

from tests.cli.terminal import prime
from tests.framework.waiting import until
from tests.plugins.attempts import write

JOBS = """
import time
from pathlib import Path

import prime

FOLDER = Path({folder!r})
DAILY = dict(cron="0 2 * * *", start="2022-01-01", window="1d", schedule=dict(end_date="2024-04-01"))


def note(job, text):
    with (FOLDER / job).open("a") as file:
        file.write(f"{{text}}\\n")


@prime.job(**DAILY, batch_size={size})
def orders(run):
    note("orders", f"{{run.days[0].day}}-{{run.days[-1].day}}")
    print("loading", len(run.days), "days")
    while (FOLDER / "slow").exists():
        time.sleep(0.05)
    if (FOLDER / "daily").exists():
        print(run.day)
    for day in run.days:
        if (FOLDER / f"down-{{day.day}}").exists():
            raise ConnectionError("the source is down")
        if (FOLDER / f"absent-{{day.day}}").exists():
            raise prime.Skip
    for day in run.days:
        (FOLDER / str(day)).write_text(str(day.day * int((FOLDER / "rate").read_text())))
    return len(run.days)
"""
REPORT = """
@prime.job(after=orders)
def report(run):
    note("report", (FOLDER / str(run.day)).read_text())
"""
CONSUMER = """
@prime.job(after=orders)
def report(orders):
    note("report", orders)
"""
SALES = """
@prime.job(times={times}, start="{start}", timezone="{zone}", window="1d", lookback="2d", batch_size=30)
def sales(run):
    rows = (FOLDER / "source").read_text().split()
    note("sales", " ".join(map(str, run.days)))
    while len(run.days) > 1 and (FOLDER / "slow").exists():
        time.sleep(0.05)
    for day in run.days:
        (FOLDER / str(day)).write_text(str(rows.count(str(day))))
"""
THREE_DAYS = "--from 2024-03-01 --to 2024-03-03"


class Shop:
    """An applied project whose jobs note their work in files."""

    def __init__(self, three, folder, name, size=3, more=REPORT):
        self.folder = folder
        self.name = name
        self.hosts = ",".join(agent.url for agent in three.up)
        settings = f"project: {{name: {name}}}\nnamespaces: [{{name: data, job: {{path: jobs}}}}]\n"
        write(folder, {"optimus.yaml": settings, "rate": "10"})
        self.apply(size, more)

    def apply(self, size, more, code=0, options=""):
        write(self.folder, {"jobs/jobs.py": JOBS.format(folder=str(self.folder), size=size) + more})
        return self.command(f"job apply {options}", code)

    def command(self, line, code=0):
        done = prime("--host", self.hosts, *line.split(), folder=self.folder)
        assert done.code == code, done.out + done.err
        return done

    def read(self, line):
        return json.loads(self.command(f"{line} -o json").out)

    def notes(self, job):
        """Return what a job has noted since the last call."""
        file = self.folder / job
        lines = file.read_text().splitlines() if file.exists() else []
        if lines:  # otherwise a job may have opened the file for its first note
            file.unlink()
        return sorted(lines)

    def work(self, line, code=0):
        """Return the executions of `orders`, and what `report` wrote."""
        self.command(f"{line} --yes --wait", code)
        return self.notes("orders"), sorted(map(int, self.notes("report")))

    def runs(self):
        runs = self.read(f"run list -p {self.name} --job orders --limit 500")["runs"]
        return sorted(runs, key=lambda run: run["scheduled_at"])

    def problems(self):
        return self.read(f"problems -p {self.name}")["problems"]


def test_a_failed_batch_is_repaired_day_by_day_and_reloads_reach_the_report(three, tmp_path):
    shop = Shop(three, tmp_path, "batched")
    shop.work("backfill --day 2024-03-04")
    (tmp_path / "down-6").touch()
    backfill = "backfill --from 2024-03-01 --to 2024-03-08"
    plan = shop.read(f"{backfill} --dry-run")["plan"]
    assert (plan["total"], plan["executions"]) == (14, 10)
    assert shop.work(backfill, code=1) == (["1-3", "5-7", "8-8"], [10, 20, 30, 80])

    until(lambda: "--batch-size 1" in shop.problems()[0]["command"], "the cause is read")
    (problem,) = shop.problems()
    assert [root["data"]["label"] for root in problem["roots"]] == ["2024-03-05..2024-03-07"]
    runs = shop.runs()
    assert [run["data"]["label"] for run in runs] == [f"2024-03-0{day}" for day in range(1, 9)]
    assert [run["batch"] for run in runs] == [*[runs[2]["id"]] * 3, None, *[runs[6]["id"]] * 3, None]
    assert "loading 3 days" in shop.command(f"run logs {runs[4]['id']}").out
    assert "ConnectionError" in shop.command(f"run explain {runs[4]['id']}").out
    for verb in ("retry", "retry --latest", "clear"):
        refusal = shop.command(f"run {verb} {runs[4]['id']}", code=4).err
        assert shop.read(re.search("`prime (.*)`", refusal)[1] + " --dry-run")["plan"]["total"] == 2

    assert shop.work("repair --batch-size 1", code=1) == (["5-5", "6-6", "7-7"], [50, 70])
    (tmp_path / "down-6").unlink()
    assert shop.work("repair") == (["6-6"], [60])

    (tmp_path / "rate").write_text("20")
    assert shop.work(f"backfill orders {THREE_DAYS} --again --batch-size 400") == (["1-3"], [])
    assert shop.work("repair --all") == ([], [20, 40, 60])
    shop.command("run mark orders --day 2024-03-02 failed --reason wrong")
    assert shop.work("repair --all") == (["2-2"], [40])
    shop.command("problems -p batched --strict")


def test_daily_code_and_skips_fail_a_batch_and_a_later_consumer_gets_its_values(three, tmp_path):
    shop = Shop(three, tmp_path, "guarded", more="")
    for obstacle in ("absent-2", "daily"):
        (tmp_path / obstacle).touch()
        assert shop.work(f"backfill {THREE_DAYS}", code=1) == (["1-3"], [])
        assert {run["state"] for run in shop.runs()} == {"failed"}
        (tmp_path / obstacle).unlink()
    assert shop.work("repair") == (["1-3"], [])

    assert "batch_size" in shop.apply(3, CONSUMER, code=4).err
    shop.apply(1, CONSUMER)
    assert shop.work(f"backfill report {THREE_DAYS}", code=1) == ([], [])
    assert shop.work("repair --stale") == (["1-1", "2-2", "3-3"], [1, 1, 1])
    assert "batch_size" in shop.apply(3, "", code=4, options="--leave report").err


def test_a_cancelled_batch_resumes_within_the_size_of_the_new_definition(three, tmp_path):
    shop = Shop(three, tmp_path, "resumed", more="")
    (tmp_path / "slow").touch()
    backfill = shop.read(f"backfill {THREE_DAYS} --yes")["repair"]["id"]
    until(lambda: shop.notes("orders"), "the batch starts")
    oldest = until(shop.runs, "this agent has the runs")[0]["id"]
    for reading in (f"run show {oldest}", f"run explain {oldest}", f"backfill show {backfill}", "days"):
        shop.command(reading)
    shop.command(f"run mark {oldest} success", code=4)
    assert "whole batch" in shop.command(f"run cancel {oldest}").out
    shop.command(f"backfill wait {backfill}", code=1)
    assert [run["state"] for run in shop.runs()] == ["cancelled"] * 3

    (tmp_path / "slow").unlink()
    shop.apply(2, "")
    shop.command(f"backfill resume {backfill} --latest --wait")
    assert shop.notes("orders") == ["1-2", "3-3"]


def test_a_late_row_that_arrives_during_a_batch_is_loaded_by_that_nights_lookback(three, tmp_path):
    now = datetime.now(UTC).replace(microsecond=0)
    zone = ZoneInfo(f"Etc/GMT{now.hour - 12:+}")  # it is noon there, so the date cannot change during the test
    past_ticks = [now - timedelta(days=ago) for ago in (4, 3, 2, 1)]
    days = [str(now.astimezone(zone).date() - timedelta(days=ago)) for ago in (5, 4, 3, 2, 1)]

    def sales(*ticks):
        return SALES.format(times=[tick.isoformat() for tick in ticks], start=days[0], zone=zone)

    shop = Shop(three, tmp_path, "late-batch", more=sales(*past_ticks))
    write(tmp_path, {"source": " ".join(days), "slow": ""})
    backfill = shop.read(f"backfill sales --from {days[0]} --to {days[3]} --yes")["repair"]["id"]
    assert until(lambda: shop.notes("sales"), "the batch has read its rows") == [" ".join(days[:4])]

    write(tmp_path, {"source": " ".join([*days, days[2]])})
    for notice_s in (4, 16, 64):  # a tick only runs if it is applied before it is due
        tonight = datetime.now(UTC).replace(microsecond=0) + timedelta(seconds=notice_s)
        shop.apply(3, sales(*past_ticks, tonight))
        if datetime.now(UTC) < tonight:
            break
    until(lambda: shop.read("run list --job sales --state success")["runs"], "that night's tick succeeds", 120)
    (tmp_path / "slow").unlink()
    shop.command(f"backfill wait {backfill}")

    def is_reloaded():
        has_late_row = (tmp_path / days[2]).read_text() == "2"
        found = shop.read(f"problems -p {shop.name}")  # a day is no longer stale once its reload is queued
        is_idle = {run["state"] for run in shop.read("run list --job sales")["runs"]} == {"success"}
        return has_late_row and not found["stale_ticks"] and is_idle

    until(is_reloaded, "the automatic repair loads the late row", 120)
    assert [(tmp_path / day).read_text() for day in days] == ["1", "1", "2", "1", "1"]
    assert set(shop.notes("sales")) == set(days[2:])


def test_killing_the_leader_during_a_batch_leaves_one_run_per_tick(three, tmp_path):
    shop = Shop(three, tmp_path, "failover", size=400, more="")
    (tmp_path / "slow").touch()
    backfill = shop.read("backfill --from 2023-01-01 --to 2024-02-04 --yes")["repair"]["id"]
    until(lambda: shop.notes("orders"), "the batch starts")
    three.leader().kill()
    three.heal()
    (tmp_path / "slow").unlink()
    shop.command(f"backfill wait {backfill}")

    runs = shop.runs()
    assert len(runs) == len({run["scheduled_at"] for run in runs}) == 400
    shared = {(run["state"], run["batch"], run["started_at"]) for run in runs}
    assert shared == {("success", runs[-1]["id"], runs[-1]["started_at"])}
    assert len(list(tmp_path.glob("202?-*"))) == 400
    shop.command("problems -p failover --strict")
