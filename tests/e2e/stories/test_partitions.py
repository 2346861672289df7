"""Customers join, fail and leave on three agents, and every total stays correct (P13)."""

from __future__ import annotations

import uuid
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from threading import Event

import pytest

from prime import Client, RequestFailed
from tests.cli.terminal import prime
from tests.framework.effort import effort
from tests.framework.waiting import until
from tests.plugins.attempts import write

JOBS = """
from pathlib import Path

import prime

FOLDER = Path({folder!r})
RATES = dict(acme=10, globex=100, initech=1000, hooli=10000)
DAILY = dict(cron="0 2 * * *", start="2024-01-01", window="1d", schedule=dict(end_date="2024-04-01"))


def note(job, *words):
    with (FOLDER / job).open("a") as file:
        file.write(" ".join(map(str, words)) + "\\n")


@prime.job(**DAILY, partitions="customers", writes=["raw.orders"])
def load(run, partition, token: prime.PartitionSecret):
    print("using", token)
    assert token == "password-of-" + partition
    assert not (FOLDER / f"down-{{partition}}-{{run.day.day}}").exists()
    note("load", partition, run.day.day)
    return run.day.day * RATES[partition]


@prime.job(after=load, partitions="customers", reads=["raw.orders"])
def report(partition, load):
    note("report", partition, load)
    return load


@prime.job(**DAILY, needs=[report])
def total(report):
    assert list(report) == sorted(report)
    note("total", sum(report.values()))


@prime.job(api=True)
def discover():
    prime.Client().add_partitions("customers", ["acme", "globex", "initech"])
"""
NIGHTLY_JOBS = """
import time
from pathlib import Path

import prime

FOLDER = Path({folder!r})
NIGHTLY = dict(times={times!r}, timezone={zone!r}, start={day!r}, window="1d")


@prime.job(**NIGHTLY, partitions="customers", lookback="1d", compare_data=True)
def load(run, partition):
    while partition == "0" and (FOLDER / "hold").exists():
        (FOLDER / "loading").touch()
        time.sleep(0.1)
    return 8 if (FOLDER / f"late-{{partition}}-{{run.day}}").exists() else 1


@prime.job(**NIGHTLY, needs=[load], on_stale="run")
def total(load):
    with (FOLDER / "total").open("a") as file:
        print(sum(load.values()), file=file)
"""
THREE_DAYS = "--from 2024-03-01 --to 2024-03-03"


class Agency:
    """An applied project whose jobs note their work in files."""

    def __init__(self, three, folder, name, jobs=""):
        self.folder = folder
        self.hosts = ",".join(agent.url for agent in three.up)
        settings = f"project: {{name: {name}}}\nnamespaces: [{{name: data, job: {{path: jobs}}}}]\n"
        write(folder, {"optimus.yaml": settings, "jobs/jobs.py": jobs or JOBS.format(folder=str(folder))})
        assert "prime partition add customers" in self.command("job apply").err

    def command(self, line, code=0):
        done = prime("--host", self.hosts, *line.split(), folder=self.folder)
        assert done.code == code, done.out + done.err
        return done

    def notes(self, job):
        """Return what a job has noted since the last call."""
        file = self.folder / job
        lines = file.read_text().splitlines() if file.exists() else []
        file.unlink(missing_ok=True)
        return sorted(lines)

    def work(self, line, code=0):
        """Return the loads and the totals of a backfill or repair."""
        self.command(f"{line} --yes --wait", code)
        return self.notes("load"), sorted(map(int, self.notes("total")))


def test_totals_follow_the_customers_who_join_fail_and_leave(three, tmp_path):
    agency = Agency(three, tmp_path, "agency")
    tokens = (f"TOKEN__{key.upper()}=password-of-{key}\n" for key in ("acme", "globex", "initech", "hooli"))
    (tmp_path / ".env").write_text("".join(tokens))
    agency.command("secret import")
    agency.command("partition add customers acme globex")

    (tmp_path / "down-globex-2").touch()
    loads = ["acme 1", "acme 2", "acme 3", "globex 1", "globex 3"]
    assert agency.work(f"backfill {THREE_DAYS}", code=1) == (loads, [110, 330])
    assert agency.notes("report") == ["acme 10", "acme 20", "acme 30", "globex 100", "globex 300"]
    assert "using ***" in agency.command("run logs load --partition acme").out
    (tmp_path / "down-globex-2").unlink()
    assert agency.work("repair") == (["globex 2"], [220])

    agency.command("job run discover --wait")
    agency.command("problems -p agency --check", code=1)
    agency.command("problems -p agency --partition acme --check")
    assert agency.work(f"backfill {THREE_DAYS} --partition initech") == (["initech 1", "initech 2", "initech 3"], [])
    agency.command("problems -p agency --strict", code=1)
    assert agency.work("repair --all") == ([], [1110, 2220, 3330])

    agency.command("partition add customers hooli --from 2024-03-03")
    assert agency.work("repair --all") == (["hooli 3"], [33330])

    agency.command("partition remove customers globex --to 2024-03-03")
    agency.command("job run discover --wait")
    assert agency.work("backfill --day 2024-03-04") == (["acme 4", "hooli 4", "initech 4"], [44040])
    assert agency.work("backfill total --day 2024-03-01 --again") == ([], [1110])
    agency.command("problems -p agency --strict")


def test_each_key_joins_all_its_families_although_the_leader_is_killed(three, tmp_path):
    agency = Agency(three, tmp_path, "signups")
    leader = three.leader()
    client = Client("signups", [leader.url, *(agent.url for agent in three.others(leader))])
    keys = []
    replaced = Event()

    def sign_up():
        while not replaced.is_set():
            batch = range(len(keys), len(keys) + 3)
            client.add_partitions("customers", batch, namespace="data")
            keys.extend(map(str, batch))

    with ThreadPoolExecutor(1) as pool:
        adding = pool.submit(sign_up)
        try:
            until(lambda: keys or adding.done(), "the first keys are added")
            leader.kill()
            before = len(keys)
            until(lambda: len(keys) > before + 3 or adding.done(), "the new leader adds keys")
        finally:
            replaced.set()
        adding.result()
    three.heal()

    keys.append(str(uuid.UUID(int=1)))
    with pytest.raises(RequestFailed) as raised:
        client.add_partitions("customers", ["New York", None, uuid.UUID(int=1)])
    assert raised.value.code == "invalid_partitions"
    for agent in three.up:
        own = Client("signups", agent.url)
        assert {key["key"] for key in own.partitions("customers")} == {*keys}
        jobs = own.request("projects/signups/jobs?consistent=true")["jobs"]
        members = {job["name"] for job in jobs if job["family"]}
        assert members == {f"{family}.{key}" for family in ("load", "report") for key in keys}
    agency.command("problems -p signups --strict")


@pytest.mark.slow
@pytest.mark.timeout(900)
@pytest.mark.skipif(effort(short=True, long=False), reason="it takes minutes; `make long` runs it")
def test_one_late_row_among_thirty_keys_reruns_one_total_and_a_new_key_delays_none(three, tmp_path):
    now = datetime.now(UTC)
    zone = f"Etc/GMT{now.hour - 12:+}"  # it is noon there, so the date cannot change during the test
    day = str(now.date() - timedelta(days=2))

    def jobs_with(*ticks):
        times = [tick.isoformat(timespec="seconds") for tick in (now - timedelta(days=1), *ticks)]
        return NIGHTLY_JOBS.format(folder=str(tmp_path), times=times, zone=zone, day=day)

    agency = Agency(three, tmp_path, "nights", jobs_with())
    client = Client("nights", agency.hosts)
    client.add_partitions("customers", range(30))
    assert agency.work(f"backfill --day {day}") == ([], [30])

    tonight = jobs_with(datetime.now(UTC) + timedelta(seconds=20))
    write(tmp_path, {f"late-29-{day}": "", "hold": "", "total": "", "jobs/jobs.py": tonight})
    agency.command("job apply")
    until((tmp_path / "loading").exists, "the night begins", 180)
    client.add_partitions("customers", ["newcomer"])
    (tmp_path / "hold").unlink()

    until(lambda: {"30", "37"} <= {*(tmp_path / "total").read_text().split()}, "both totals are written", 300)
    until(lambda: not client.request("problems?project=nights&consistent=true")["stale_ticks"], "nothing is stale", 180)
    assert agency.notes("total") == ["30", "37"]
