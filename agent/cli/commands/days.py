"""The options that select ticks by the day of their data. `agent.jobspec.data_windows` has the rule."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from datetime import date, datetime
from functools import cache
from typing import TYPE_CHECKING, Any

import click

from agent.cli.common import USAGE, F, exit_on, fail
from agent.cli.option_types import DAY, Day, Time, Zones, moment, now, read_moment, resolved
from agent.cli.terminal import formatting
from agent.jobspec.job_patterns import matches

if TYPE_CHECKING:
    from agent.cli import api
    from agent.jobspec.bundle import Bundle


def option_of_a_day(*names: str, text: str) -> Callable[[F], F]:
    """Return an option whose value is a `Day`. The command passes it to `resolved`."""
    return click.option(*names, type=DAY, help=text)


def day_option(command: F) -> F:
    """Add `--day`, in place of `--at`."""
    return option_of_a_day("--day", text="The data date, such as 2026-03-08 or yesterday.")(command)


def period_options(command: F) -> F:
    """Add `--from` and `--to`, which the command gets as `first` and `last`."""
    command = option_of_a_day("--to", "last", text="Last day to load, inclusive.")(command)
    return option_of_a_day("--from", "first", text="First day to load, such as 2026-11-01.")(command)


def one_day_option(command: F) -> F:
    """Add `--day`, in place of `--from` and `--to`."""
    return option_of_a_day("--day", text="Shorthand for --from DAY --to DAY.")(command)


def take_period(options: dict[str, Any], zones: Zones) -> Any:
    """Remove --day, --from and --to from a command's options, and return them as `period_of_days` does."""
    day = options.pop("day")
    first = options.pop("first")
    last = options.pop("last")
    if day and (first or last):
        fail("expected either --day, or --from and --to", USAGE)
    zones = cache(zones)
    return period_of_days(resolved(day or first, zones), resolved(day or last, zones))


def period_of_days(first: date | None, last: date | None) -> Any:
    """Return the keys `from` and `to` of a request, as far as they are given."""
    if first is not None and last is not None and first > last:
        fail(f"--from {first} is after --to {last}", USAGE)
    return {key: day.isoformat() for key, day in (("from", first), ("to", last)) if day is not None}


def start_and_end(start: Time, end: Time | None, zones: Zones) -> Any:
    """Return the keys `start` and `end` of a request for a period of ticks: dates, or times as RFC 3339."""
    last = resolved(end, zones)
    return {"start": resolved(start, zones).isoformat(), "end": None if last is None else last.isoformat()}


def note_period(period: Mapping[str, object]) -> None:
    """Print the days of data that a request selects by its keys `from` and `to`, if it has any.

    Commands read the same two dates in different ways, so each names its result.
    """
    first = period.get("from")
    last = period.get("to")
    if first and last:
        formatting.note(f"day of data: {first}" if first == last else f"days of data: {first} to {last}")
    elif first or last:
        formatting.note(f"days of data: from {first}" if first else f"days of data: up to {last}")


def note_data(selected: Iterable[formatting.WithData]) -> None:
    """Do as `note_period` for some runs or ticks. Without a window they have no days."""
    if days := [data for one in selected if (data := one["data"])]:
        note_period({"from": min(data["from"] for data in days), "to": max(data["to"] for data in days)})


def applied_time(client: api.Client, project: str, job: str, at: Time | None, day: Day | None) -> str | None:
    """Return the time that --at or --day gives for an applied job, None without them."""
    if day is None:
        return None if at is None else moment(at)
    from agent.jobspec.data_windows import no_window_for, one_tick_of
    from agent.util.timestamps import milliseconds

    refuse_with_day(at)
    day = resolved(day, zones_of_job(client, project, job))
    response = client.get(("projects", project, "jobs", job, "ticks"), day=day.isoformat(), limit=1, next=0)
    found = response["of_day"]
    if not found and response["schedule"] is None:
        scheduled_at = response["on_demand_at"] or fail(no_window_for(job, day), USAGE)
        if datetime.fromisoformat(scheduled_at) > now():
            formatting.note(f"note: the window of {day} may still be open, so its data may be incomplete")
        return scheduled_at
    times = [milliseconds(datetime.fromisoformat(tick["scheduled_at"])) for tick in found]
    with exit_on(ValueError):
        one_tick_of(job, day, [(at_ms, formatting.day(tick) or "") for at_ms, tick in zip(times, found, strict=True)])
    if not found[0]["due"]:
        tick = formatting.tick(found[0]["scheduled_at"], found[0]["data"])
        formatting.note(f"note: {tick} is not due yet, so its data may be incomplete")
    return found[0]["scheduled_at"]


def local_time(bundle: Bundle, at: Time | None, day: Day | None) -> datetime:
    """Return the time that --at or --day gives for a job of the folder. Default: `default_time`."""
    from agent.jobspec.data_windows import DataWindows
    from agent.jobspec.intervals import default_time
    from agent.util import timestamps

    if day is None:
        return read_moment(at) if at else default_time(bundle, read_moment(now()))
    refuse_with_day(at or bundle.interval)
    with exit_on(ValueError, OverflowError):
        return timestamps.moment(DataWindows.of(bundle).one_tick(resolved(day, lambda: local_zones(bundle))))


def local_zones(bundle: Bundle) -> list[str]:
    """Return the time zone of the days of data of a job that is not applied."""
    from agent.jobspec.data_windows import DataWindows

    return [DataWindows.of(bundle).zone.key]


def local_data(bundle: Bundle, at: datetime) -> api.DataDays | None:
    """Return the days of a run's data as an agent reports them, None without a window."""
    from agent.jobspec.data_windows import DataWindows, data_of
    from agent.util.timestamps import milliseconds

    data = data_of(DataWindows.of(bundle), milliseconds(at))
    return None if data is None else {"label": data.label, "from": str(data.first), "to": str(data.last)}


def refuse_with_day(other: object) -> None:
    """Exit if the user has given a time or a window as well as --day."""
    if other:
        fail("expected either --day, or a time with --at or --from and --to", USAGE)


def zones_of_job(client: api.Client, project: str | None, job: str, of: str = "data") -> Zones:
    """Return a time zone of an applied job, for `today` and `yesterday`. of: `data`, `window` or `schedule`."""
    return lambda: {one["zones"][of] for one in _jobs_with_zones(client, project, [job])}


def zones_of_choice(client: api.Client, project: str | None, choice: Mapping[str, Any]) -> Zones:
    """Return the zones of the days of data of some jobs. choice: `jobs`, `except` and `namespace`, all optional."""

    def zones() -> set[str]:
        chosen = [
            job
            for job in _jobs_with_zones(client, project, choice.get("jobs") or ())
            if choice.get("namespace") in (None, job["namespace"]) and not _is_among(job, choice.get("except", ()))
        ]
        scheduled = [job for job in chosen if job["schedule"] != "none"]  # the others have no days to select
        return {job["zones"]["data"] for job in scheduled or chosen}

    return zones


def _jobs_with_zones(client: api.Client, project: str | None, patterns: Sequence[str]) -> Iterator[api.JobView]:
    """Yield the jobs that some names or patterns match, with their zones. No patterns: all jobs."""
    projects = {pattern.rpartition("/")[0] or project for pattern in patterns} or {project}
    if not all(projects):
        projects = {one["name"] for one in client.get(("projects",))["projects"]}
    for name in filter(None, projects):
        jobs = client.get(("projects", name, "jobs"), zones=True)["jobs"]
        yield from (job for job in jobs if job["zones"] and _is_among(job, patterns or ["*"]))


def _is_among(job: api.JobView, patterns: Sequence[str]) -> bool:
    names = (pattern.removeprefix(f"{job['project']}/") for pattern in patterns)
    return any(name == job["name"] or matches(name, job["family"] or job["name"]) for name in names)
