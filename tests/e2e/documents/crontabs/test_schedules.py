"""For generated schedules, cron starts a command at prime's ticks, apart from the differences that an import prints."""

from __future__ import annotations

import os
import random
from collections import Counter
from datetime import UTC, datetime, timedelta
from itertools import takewhile

import pytest

from agent.cli.cron.crontab import read_crontab
from agent.cli.cron.host import Owner, find_cron
from agent.cli.cron.jobs import convert
from agent.cli.cron.report import job_warnings
from agent.jobspec.timing import cron
from tests.e2e.documents.crontabs.server import HOME, Server
from tests.framework.effort import effort

pytestmark = [pytest.mark.timeout(900)]
SEED = int(os.environ.get("SEED", "0"))
YEAR = datetime(2026, 1, 1, tzinfo=UTC), datetime(2027, 1, 1, tzinfo=UTC)
# Their clocks change at 02:00, at midnight, by half an hour, and by two hours.
ZONES = effort(
    short=["Europe/Berlin"], long=["Europe/Berlin", "America/Havana", "Australia/Lord_Howe", "Antarctica/Troll"]
)
MONTHS = ("jan", "Feb", "MAR", "apr", "may", "jun", "jul", "aug", "sep", "oct", "nov", "dec")
WEEKDAYS = ("sun", "Mon", "TUE", "wed", "thu", "fri", "sat", "sun")


def field(draw, low, high, names=(), steps=(1, 2, 3, 7, 40)):
    def value(number):
        return names[number - low] if names and draw.random() < 0.3 else draw.choice([f"{number}", f"{number:02}"])

    def item():
        first, last = sorted(draw.choices(range(low, high + 1), k=2))
        span = draw.choice([f"{value(first)}-{value(last)}", f"{value(first)}-{value(first)}", f"{low}-{high}", "*"])
        return draw.choice([value(first), f"{span}/{draw.choice(steps)}", span if 1 in steps else value(last)])

    return ",".join(item() for _ in range(draw.choice([1, 1, 2, 3])))


def imported(server, schedules):
    """Install the lines that become jobs as deploy's crontab, and return the jobs."""
    text = "".join(f"{schedule} line {number}\n" for number, schedule in enumerate(schedules))
    jobs = convert(read_crontab(text.encode()).entries, Owner("deploy", HOME), find_cron(server.machine.files)).jobs
    assert len(jobs) > len(schedules) / 2
    server.run("crontab -", "".join(f"{job.entry.text}\n" for job in jobs))
    return jobs


def compare(server, jobs, after, last):
    starts = server.starts(after, last)
    assert starts
    for job in jobs:
        zone = job.settings.timezone
        expected = Counter(takewhile(last.__ge__, cron.parse(job.schedule.expression, location=zone).iter(after)))
        for difference in job.schedule.clock_differences(zone, after, last):
            assert any("clocks change" in warning for warning in job_warnings(job, after))
            expected.update(difference.only_cron)
            expected.subtract(difference.only_prime)
        assert Counter(starts[job.command]) == expected, f"SEED={SEED}: {job.entry.text}"


@pytest.mark.parametrize("zone", ZONES)
def test_cron_and_prime_agree_on_times_and_dates(start_machine, zone):
    server = Server(start_machine())
    server.set_zone(zone)
    draw = random.Random(f"{SEED} {zone}")
    number = effort(short=30, long=100)

    times = [f"{field(draw, 0, 59, steps=(17, 30, 90))} {field(draw, 0, draw.choice([4, 23]))}" for _ in range(number)]
    jobs = imported(server, ["30 2 * * *", "*/30 2 * * *", "@hourly", "@daily", *(f"{time} * * *" for time in times)])
    changes = cron.clock_changes(zone, *YEAR)
    assert len(changes) == 2
    for change in changes:
        compare(server, jobs, change - timedelta(hours=5), change + timedelta(hours=5))

    def dates():
        fields = (field(draw, 1, 31), field(draw, 1, 12, MONTHS), field(draw, 0, 7, WEEKDAYS))
        return " ".join(draw.choice(["*", text, text]) for text in fields)

    macros = ["@weekly", "@monthly", "@yearly", "@annually", "@midnight"]
    jobs = imported(server, [*macros, *(f"30 {draw.choice([0, 2, 12])} {dates()}" for _ in range(number))])
    compare(server, jobs, *effort(short=(changes[0] - timedelta(days=30), changes[0] + timedelta(days=5)), long=YEAR))
