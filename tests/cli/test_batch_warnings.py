"""A function that misses its batch's window in code that an apply cannot see."""

import pytest

from tests.plugins.attempts import write

pytestmark = pytest.mark.e2e

JOBS = """
import copy

import prime

BATCHED = {"cron": "0 2 * * *", "start": "2024-01-01", "schedule": {"end_date": "2024-04-01"}, "window": "1d"}
BATCHED["batch_size"] = 2


def read(run, *names):
    print(run)
    assert isinstance(run, prime.Run)
    print(run)
    return len([getattr(run, name) for name in names])


@prime.job(**BATCHED)
def by_time(run):
    return read(run, "scheduled_at")


@prime.job(**BATCHED)
def by_start(run):
    return read(run, "start")


@prime.job(**BATCHED, allow=["batch_window"])
def allowed(run):
    return read(run, "start")


@prime.job(**BATCHED)
def by_both(run):
    return read(run, "days", "scheduled_at")


@prime.job(**BATCHED)
def by_days(run):
    return read(run, "days")


@prime.job(**BATCHED)
def by_copy(run):
    return read(run, "start") + len(vars(copy.copy(run)))


# prime: ignore batch_size
@prime.job(**BATCHED)
def silenced(run):
    return read(run, "scheduled_at")
"""


def warnings_in(done):
    assert done.code == 0, done.err
    return [line for line in done.err.splitlines() if "warning: " in line and "batch" in line]


def test_a_batch_fails_unless_its_function_reads_the_whole_window(applied, folder):
    write(folder, {"jobs/jobs.py": JOBS})
    assert warnings_in(applied("job", "apply")) == []
    days = ("--from", "2024-03-01", "--to", "2024-03-04", "--yes", "--wait")

    (warning,) = warnings_in(applied("backfill", "by_both", "by_days", "by_copy", "silenced", "allowed", *days))
    assert warning.startswith("warning: by_both: the function read run.scheduled_at")

    for job, what in (("by_start", "only run.start"), ("by_time", "run.scheduled_at")):
        assert applied("backfill", job, *days).code == 1
        assert f"the function read {what}" in applied("problems", "--job", job).out
    assert warnings_in(applied("backfill", "by_time", "--day", "2024-03-09", "--yes", "--wait")) == []
