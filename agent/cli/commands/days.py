"""The options that select ticks by the day of their data. `agent.jobspec.data_windows` has the rule."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from datetime import date, datetime
from typing import TYPE_CHECKING, Any

import click

from agent.cli.common import USAGE, F, fail, moment, read_moment
from agent.cli.terminal import formatting

if TYPE_CHECKING:
    from agent.cli import api
    from agent.jobspec.bundle import Bundle


def option_of_a_day(*names: str, text: str, required: bool = False) -> Callable[[F], F]:
    """Return an option whose value is a `date`."""

    def read(_context: click.Context, _option: click.Parameter, value: str | None) -> date | None:
        try:
            return None if value is None else datetime.strptime(value, "%Y-%m-%d").date()  # noqa: DTZ007  only the date
        except ValueError:
            fail(f"{names[0]} {value!r}: expected a day such as 2026-03-08", USAGE)

    return click.option(*names, required=required, callback=read, help=text, metavar="DAY")


def day_option(command: F) -> F:
    """Add `--day`, in place of `--at`."""
    return option_of_a_day("--day", text="The data date, such as 2026-03-08.")(command)


def period_options(command: F) -> F:
    """Add `--from` and `--to`, which the command gets as `first` and `last`."""
    command = option_of_a_day("--to", "last", text="Last day to load, inclusive.")(command)
    return option_of_a_day("--from", "first", text="First day to load, such as 2026-11-01.")(command)


def one_day_option(command: F) -> F:
    """Add `--day`, in place of `--from` and `--to`."""
    return option_of_a_day("--day", text="Shorthand for --from DAY --to DAY.")(command)


def take_period(options: dict[str, Any]) -> Any:
    """Remove --day, --from and --to from a command's options, and return them as `period_of_days` does."""
    day = options.pop("day")
    first = options.pop("first")
    last = options.pop("last")
    if day is None:
        return period_of_days(first, last)
    if first or last:
        fail("expected either --day, or --from and --to", USAGE)
    return period_of_days(day, day)


def period_of_days(first: date | None, last: date | None) -> Any:
    """Return the keys `from` and `to` of a request, as far as they are given."""
    if first is not None and last is not None and first > last:
        fail(f"--from {first} is after --to {last}", USAGE)
    return {key: day.isoformat() for key, day in (("from", first), ("to", last)) if day is not None}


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
    if days := [data for one in selected if (data := one.get("data"))]:
        note_period({"from": min(data["from"] for data in days), "to": max(data["to"] for data in days)})


def applied_time(client: api.Client, project: str, job: str, at: str | None, day: date | None) -> str | None:
    """Return the time that --at or --day gives for an applied job, None without them."""
    if day is None:
        return None if at is None else moment(at, "--at")
    from agent.jobspec.data_windows import one_tick_of
    from agent.util.timestamps import milliseconds

    refuse_with_day(at)
    found = client.get(("projects", project, "jobs", job, "ticks"), day=day.isoformat(), limit=1, next=0)["of_day"]
    times = [milliseconds(datetime.fromisoformat(tick["scheduled_at"])) for tick in found]
    try:
        one_tick_of(job, day, [(at_ms, formatting.day(tick) or "") for at_ms, tick in zip(times, found, strict=True)])
    except ValueError as error:
        fail(str(error), USAGE)
    if not found[0]["due"]:
        tick = formatting.tick(found[0]["scheduled_at"], found[0]["data"])
        formatting.note(f"note: {tick} is not due yet, so its data may be incomplete")
    return found[0]["scheduled_at"]


def local_time(bundle: Bundle, at: str | None, day: date | None) -> datetime:
    """Return the time that --at or --day gives for a job of the folder. Default: now."""
    from agent.jobspec.data_windows import DataWindows
    from agent.util import timestamps

    if day is None:
        return read_moment(at or "0s", "--at")
    refuse_with_day(at or bundle.interval)
    try:
        return timestamps.moment(DataWindows.of(bundle).one_tick(day))
    except (ValueError, OverflowError) as error:
        fail(str(error), USAGE)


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
