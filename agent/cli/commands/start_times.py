"""`job run --start-at`: the time at which a run starts (docs/reference/schedules.md#later-starts)."""

from __future__ import annotations

from contextlib import suppress
from datetime import UTC, datetime, time, timedelta, tzinfo
from typing import TYPE_CHECKING, Any, Final

import click

from agent.cli.common import USAGE, fail
from agent.cli.option_types import ParsedType, Zones, moment, now
from agent.util import dates

if TYPE_CHECKING:
    from agent.cli import api

NOW: Final = "now"
_EXPECTED: Final = "expected a time such as 23:00, '2026-03-08 23:00' or 2026-03-08T23:00:00Z, +90m, or now"

type Start = datetime | time | str
"""A time, the next occurrence of a time of day, a delay such as `+90m`, or NOW."""


def _start(text: str) -> Start:
    from agent.jobspec.timing import duration

    text = text.strip()
    if text.lower() == NOW:
        return NOW
    if text.startswith("+"):
        return f"+{duration.short(duration.parse(text[1:]))}"  # not a time, so that --request-id can repeat it
    for day in ("", "2000-01-01 "):
        if dates.has_clock(f"{day}{text}"):
            with suppress(dates.NoDate):
                at = dates.beginning(dates.parse(f"{day}{text}"))
                return at.timetz() if day else at
    with suppress(dates.NoDate):
        raise ValueError(f"a date needs a time of day, such as '{dates.parse_day(text)} 23:00'")
    raise ValueError(_EXPECTED)


START: Final = ParsedType("time", _start)
start_option = click.option(
    "--start-at",
    help="Start the run later: 23:00, '2026-03-08 23:00', RFC 3339 or +90m. Use `now` with a future --at.",
    type=START,
)


def implied_start(start: Start | None, *, has_day: bool, has_file: bool, is_local: bool) -> Start | None:
    """Return the start of a run with these other options. Exits with code 2 if they allow no later one."""
    if start not in (None, NOW) and (has_file or is_local):
        option = "--file" if has_file else "--local"
        fail(f"--start-at cannot be combined with {option}", USAGE, hint="apply the job, and run it by name")
    return start or (NOW if has_day or is_local else None)


def start_of(client: api.Client, start: Start | None, body: dict[str, Any], zones: Zones = tuple) -> dict[str, str]:
    """Return what a start adds to the body of a request. NOW only matters if the scheduled time lies ahead."""
    if isinstance(start, datetime | time):
        return {"start_at": _start_time(start, zones)}
    if start is not None and start != NOW:
        return {"start_at": start}
    is_ahead = "scheduled_at" in body and datetime.fromisoformat(body["scheduled_at"]) > now()
    return {"start_at": NOW} if start and is_ahead and not client.has_older_agent() else {}


def _start_time(start: datetime | time, zones: Zones) -> str:
    """Return a start as RFC 3339. Exits with code 2 if it has no offset, and could mean more than one time."""
    from zoneinfo import ZoneInfo

    if start.tzinfo is not None:
        return moment(_next_occurrence(start, start.tzinfo))
    zone = ZoneInfo(min(zones(), default="UTC"))
    at = _next_occurrence(start, zone)
    written = f"{at:%F %R}"
    if at.utcoffset() != at.replace(fold=1).utcoffset():
        text = f"--start-at: a clock change in {zone.key} skips or repeats {written}"
        fail(text, USAGE, hint=f"add the offset that you mean, as in {at.isoformat()}")
    own = _next_occurrence(start, None)
    if own.astimezone(UTC) != at.astimezone(UTC):
        text = f"--start-at: {written} could be in the job's time zone, {zone.key}, or in yours, {own.tzname()}"
        fail(text, USAGE, hint=f"pass {at.isoformat()} for the job's, or {own.isoformat()} for yours")
    return moment(at)


def _next_occurrence(start: datetime | time, zone: tzinfo | None) -> datetime:
    """Return a start on the clock of a zone, or of this host. A time of day is today's until its minute has passed."""
    if isinstance(start, time):
        this_minute = now().astimezone(zone).replace(second=0, microsecond=0, tzinfo=None)
        today = datetime.combine(this_minute.date(), start, tzinfo=None)
        start = today if today >= this_minute else today + timedelta(days=1)
    return start.astimezone() if zone is None else start.replace(tzinfo=zone)
