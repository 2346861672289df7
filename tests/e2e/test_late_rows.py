"""Late rows pass a load, a microbatch model of real dbt and a report on three agents, although the leader is killed."""

from __future__ import annotations

import json
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest

from agent.config.task_environment import DEVELOPMENT
from tests.cli.terminal import Answer, prime
from tests.e2e.cluster import Cluster
from tests.framework.effort import effort
from tests.framework.waiting import until
from tests.plugins.attempts import write
from tests.plugins.real_packages import CACHE, DBT_DUCKDB

ONLY_LONG = pytest.mark.skipif(effort(short=True, long=False), reason="it takes minutes; `make long` runs it")
pytestmark = [ONLY_LONG, pytest.mark.slow, pytest.mark.timeout(900)]

DAY = timedelta(days=1)
JOBS = """
import time
from pathlib import Path

import prime

HOME = Path("ROOT")


def lines_of(name, day):
    return [line for line in (HOME / name).read_text().splitlines() if line.startswith(str(day))]


@prime.job(times=TIMES, start="FIRST_DAY", window="1d", lookback="4d", writes=["raw.orders"])
def orders(run):
    loaded = HOME / f"orders-{run.day}.csv"
    while loaded.exists() and not (HOME / "gate").exists():
        (HOME / "reloading").touch()
        time.sleep(0.2)
    loaded.write_text("\\n".join(["day,cents", *lines_of("source.csv", run.day), ""]))


@prime.job(after="models", window="1d", on_stale="run")
def report(run):
    cents = sum(int(line.split(",")[1]) for line in lines_of("sales.csv", run.day))
    (HOME / f"report-{run.day}").write_text(str(cents))


@prime.job(after=report, on_stale="ignore")
def mail(run):
    with (HOME / f"mail-{run.day}").open("a") as outbox:
        print((HOME / f"report-{run.day}").read_text(), file=outbox)
"""
MODELS = f"""
version: 3
name: models
owner: me
schedule: {{after: orders}}
files: [dbt_project.yml, profiles.yml, models]
behavior: {{needs_ticks: latest, max_active_runs: 1, timeout: 5m, retry: {{count: 0}}}}
task:
  name: dbt
  window: {{size: 1d}}
  config: {{MODELS: "true", INCREMENTAL: repair, PACKAGES: "{DBT_DUCKDB}"}}
"""
SALES = """
{{ config(materialized='incremental', incremental_strategy='microbatch', event_time='day', batch_size='day',
          begin='FIRST_DAY', concurrent_batches=false) }}
select day::timestamp as day, cents from {{ source('raw', 'orders') }}
"""
SOURCES = """
sources:
  - name: raw
    tables: [{name: orders, config: {event_time: day}}]
"""
PROJECT = """
name: shop
profile: shop
on-run-start:
  - create schema if not exists raw
  - create or replace table raw.orders as from read_csv('ROOT/orders-*.csv', header=true, types=['timestamp', 'int'])
on-run-end: ["copy sales to 'ROOT/sales.csv'"]
"""
FILES = {
    "dbt_project.yml": PROJECT,
    "profiles.yml": "shop: {target: a, outputs: {a: {type: duckdb, path: ROOT/a.duckdb, settings: {TimeZone: UTC}}}}",
    "models/sources.yml": SOURCES,
    "models/sales.sql": SALES,
    "optimus.yaml": "{version: 1, project: {name: shop}, namespaces: [{name: main, job: {path: jobs}}]}",
    "jobs/this.yaml": "owner: me",
    "jobs/models/job.yaml": MODELS,
    "jobs/shop_jobs.py": JOBS,
}


@pytest.fixture
def three(tmp_path: Path) -> Iterator[Cluster]:
    agents = Cluster(tmp_path)
    for member in agents.members:
        member.options += ("--python-cache", str(CACHE), "--task-environment", ",".join(DEVELOPMENT))
    try:
        agents.start()
        yield agents
    finally:
        agents.stop()


def test_the_report_gets_its_late_rows_without_a_command(three: Cluster, tmp_path: Path) -> None:
    now = datetime.now(UTC).replace(microsecond=0)
    past_ticks = [now - 3 * DAY, now - 2 * DAY]
    day = str((now - 4 * DAY).date())  # beyond dbt's own lookback

    def typed(*words: str) -> Answer:
        hosts = ",".join(member.url for member in three.members)
        done = prime("--host", hosts, *words, folder=tmp_path / "shop", env={"PRIME_PYTHON_CACHE": str(CACHE)})
        assert done.code == 0, done.out + done.err
        return done

    def apply(*ticks: datetime) -> None:
        times = json.dumps([tick.isoformat() for tick in ticks])
        for path, text in FILES.items():
            text = text.replace("TIMES", times).replace("FIRST_DAY", day).replace("ROOT", str(tmp_path))
            write(tmp_path / "shop", {path: text})
        typed("job", "apply")

    (tmp_path / "source.csv").write_text(f"{day},350\n")
    apply(*past_ticks)
    typed("backfill", "--from", day, "--to", str((now - 3 * DAY).date()), "--yes", "--wait")
    report = tmp_path / f"report-{day}"
    assert report.read_text() == "350"

    (tmp_path / "source.csv").write_text(f"{day},350\n{day},420\n")
    apply(*past_ticks, datetime.now(UTC).replace(microsecond=0) + timedelta(seconds=20))
    until((tmp_path / "reloading").exists, "a reload begins", 180)
    three.replace_leader()
    (tmp_path / "gate").touch()

    def is_well() -> bool:
        found = three.client().get("/api/v1/problems", consistent=True)
        return (found["open_ticks"], found["stale_ticks"], found["outdated_model_count"]) == (0, 0, 0)

    until(lambda: report.read_text() == "770", "the report has the late row", 300)
    until(is_well, "no problem is left", 180)
    assert (tmp_path / f"mail-{day}").read_text() == "350\n"
    assert "automatic" in typed("backfill", "list").out
    assert "automatic" in typed("audit", "list").out
