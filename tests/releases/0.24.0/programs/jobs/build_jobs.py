"""Daily loads, a build of all days, and a daily reader of that."""

import prime

MARCH = {"start": "2025-03-01", "schedule": {"end_date": "2025-03-02T12:00:00Z"}}


@prime.job(cron="0 2 * * *", window="1d", **MARCH)
def load(run):
    print("wrote load", run.day)


@prime.job(cron="0 3 * * *", needs=[load], behavior={"needs_ticks": "latest"}, **MARCH)
def build(run):
    print("wrote build", run.scheduled_at.date())
    return run.scheduled_at.date()


@prime.job(cron="0 4 * * *", window="1d", needs=[build], **MARCH)
def daily(build, run):
    print("wrote daily", run.day, "from the build of", build)
