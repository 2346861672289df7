"""Backfills and repairs whose values exceed `values-max`, and inputs that expire or are lost."""

import pytest

from tests.e2e.value_jobs import Project
from tests.framework.blobs import lose, stored

pytestmark = pytest.mark.system

JOBS = """
def note(name, day):
    with open(f"@ROOT@/{name}", "a") as file:
        print(day, file=file)


@prime.job(**DAILY | {"schedule": {"end_date": "2025-04-01"}}, **KEYS)
def extract(run):
    note("extracted", run.day.day)
    return bytes([run.day.day]) * 2**21


@prime.job(after=extract, **KEYS)
def load(extract):
    if os.path.exists("@ROOT@/broken"):
        raise prime.Fail("broken")
    note("loaded", extract[0])


@prime.job(cron="@daily", start="2025-03-01", window="1d", **KEYS)
def sales(): ...


@prime.job(cron="0 6 5 * *", start="2025-03-01", window="1M", needs=sales, **KEYS)
def monthly(sales: prime.Ticks): ...


@prime.job(cron="0 6 1 */3 *", start="2025-03-01", window="3M", needs=sales, **KEYS)
def quarterly(sales: prime.Ticks): ...
"""


def test_a_backfill_and_a_repair_succeed_with_room_for_three_values(tmp_path):
    project, go = Project(tmp_path, JOBS), ("--parallel", "2", "--yes", "--wait")

    def days(name):
        return sorted(map(int, (tmp_path / name).read_text().split()))

    def backfill(first, last, code=0):
        project(
            "backfill", "extract", "load", "--from", f"2025-03-{first:02}", "--to", f"2025-03-{last:02}", *go, code=code
        )

    try:
        project.start("--values-max", "7Mi")
        (warning,) = (line for line in project("job", "apply").splitlines() if "values-keep" in line)
        assert "quarterly" in warning
        (broken := tmp_path / "broken").touch()
        backfill(1, 1, code=1)
        broken.unlink()
        backfill(2, 6)
        project("repair", "load", *go)  # the oldest value has stayed, because it was unread
        assert days("extracted") == days("loaded") == [*range(1, 7)]
        broken.touch()
        backfill(7, 11, code=1)
        broken.unlink()
        project("repair", "load", "--stale", *go)  # all room is taken by values that it reads last
        assert days("loaded") == [*range(1, 12)]
        assert days("extracted").count(11) == 1
        broken.touch()
        backfill(12, 12, code=1)
        broken.unlink()
        project.agent.stop()
        blobs = tmp_path / "agent" / "blobs"
        lose(blobs, *(name for name, data in stored(blobs).items() if data.startswith(b"#prime-value")))
        project.start()
        project("repair", "load", *go, code=1)
        assert "no agent has" in project("run", "show", "load")
        project("repair", "load", "--stale", *go)
        assert days("loaded")[-1] == 12
    finally:
        project.agent.leave()
