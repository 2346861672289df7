"""The types of options that take a day, a time or a duration (docs/reference/formats.md)."""

from __future__ import annotations

import math
from collections.abc import Callable, Collection
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, date, datetime, time, timedelta
from typing import Any, Final

import click

from agent.cli.common import REFUSED, USAGE, fail
from agent.cli.terminal import formatting
from agent.util import dates

NOW: Final = "prime.now"  # keys in the context that all commands share
NOTED: Final = "prime.noted_days"
_AGE_MAX: Final = datetime.max - datetime.min  # noqa: DTZ901  only the difference
_END_OF_DAY: Final = time(23, 59, 59, 999_000)


@dataclass(frozen=True, slots=True)
class RelativeDay:
    """`today`, `yesterday` or `3 days ago`. Its date depends on a time zone, so a command passes it to `resolved`.

    clock: the time of day in `yesterday 18:00`.
    """

    word: str
    clock: time | None = None


type Day = date | RelativeDay
type Time = datetime | Day
type Zones = Callable[[], Collection[str]]
"""Returns the time zones in which a command reads dates. It may ask an agent, so it is only called if needed."""


class ParsedType(click.ParamType):  # type: ignore[type-arg,unused-ignore]
    """The type of an option whose text a function parses. A ValueError ends the command with `exit_code`."""

    def __init__(self, name: str, parse: Callable[[str], object], exit_code: int = USAGE) -> None:
        self.name = name  # in upper case, it is the placeholder in the help
        self.parse = parse
        self.exit_code = exit_code

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        if not isinstance(value, str) or (ctx is not None and ctx.resilient_parsing):
            return value
        assert param is not None
        return self.read(value, param.opts[0] if isinstance(param, click.Option) else param.human_readable_name)

    def read(self, text: str, where: str) -> Any:
        """Parse a text, or exit. where: the option or argument, for the message."""
        try:
            return self.parse(text)
        except ValueError as error:
            fail(f"{where} {text!r}: {error}", self.exit_code)


def now() -> datetime:
    """Return the time of the command. It is read once, so that all options agree around midnight."""
    at: datetime = click.get_current_context().meta.setdefault(NOW, datetime.now(UTC))
    return at


def _day(text: str) -> Day:
    if dates.days_ago(text) is not None:
        return RelativeDay(text.lower())
    try:
        return dates.parse_day(text)
    except dates.NoDate:
        raise ValueError("expected a day such as 2026-03-08, today, yesterday or '3 days ago'") from None


def _time(text: str) -> Time:
    from agent.jobspec.timing import duration

    if text.lower() in dates.DAYS_AGO:
        return _day(text)
    word, _space, rest = text.lower().partition(" ")
    if word in dates.DAYS_AGO:
        with suppress(dates.NoDate):
            return RelativeDay(word, dates.beginning(dates.parse(f"2000-01-01 {rest.strip()}")).timetz())
        raise ValueError(f"expected a time of day after {word}, such as '{word} 18:00'")
    if text.lower() == "now":
        return now()
    with suppress(dates.NoDate):
        return dates.parse(text)
    if text != "0" and not text.startswith(("+", "-")):  # `+2h` would be read as two hours ago
        with suppress(ValueError, OverflowError):
            return now() - duration.parse(text.removesuffix(" ago"), longest=_AGE_MAX)
    raise ValueError("expected a time, such as 2026-03-08T07:30:00Z, 2026-03-08, yesterday, or an age (90m or 2d)")


def _duration_s(text: str, least_s: float = 0, most_s: float = math.inf) -> float:
    from agent.jobspec.timing import duration

    seconds = duration.parse(text).total_seconds()
    if seconds < least_s:
        raise ValueError(f"expected a duration of at least {duration.short(timedelta(seconds=least_s))}")
    if seconds > most_s:
        raise ValueError(f"expected a duration of at most {duration.short(timedelta(seconds=most_s))}")
    return seconds


def duration_type(least_s: float = 0, most_s: float = math.inf) -> ParsedType:
    """Return the type of a duration within bounds. Its value is in seconds."""
    return ParsedType("duration", lambda text: _duration_s(text, least_s, most_s))


def _seconds(text: str) -> float:
    with suppress(ValueError):
        return float(text)
    return _duration_s(text)


def _whole_seconds(text: str) -> int:
    seconds = _seconds(text)
    if seconds < 0 or not seconds.is_integer():
        raise ValueError("expected a non-negative duration in whole seconds, such as 600 or 10m")
    return int(seconds)


DAY: Final = ParsedType("day", _day)
TIME: Final = ParsedType("time", _time)
TIME_OR_EMPTY: Final = ParsedType("time", lambda text: _time(text) if text else None)  # `--at "$UNSET"` means no --at
TICK_TIME: Final = ParsedType("time", _time, REFUSED)  # of `replay create` and `run clear`, which exit as if refused
SECONDS: Final = ParsedType("seconds", _seconds)  # a duration whose unit is optional
WHOLE_SECONDS: Final = ParsedType("seconds", _whole_seconds)


def resolved[T: "date | None"](value: T | RelativeDay, zones: Zones = tuple) -> T | date:
    """Return a relative day as a date, and print it. Other values stay as they are. The default zone is UTC.

    Exits with code 2 if the zones are on different dates at the moment.
    """
    if not isinstance(value, RelativeDay):
        return value
    from zoneinfo import ZoneInfo

    ago = timedelta(days=dates.days_ago(value.word) or 0)
    zone_by_day = {now().astimezone(ZoneInfo(zone)).date() - ago: zone for zone in sorted(zones() or ["UTC"])}
    meaning = f"{value.word} is " + " but ".join(f"{day} in {zone}" for day, zone in sorted(zone_by_day.items()))
    if len(zone_by_day) > 1:
        fail(f"{meaning}; pass a date, or select jobs that share a time zone", USAGE)
    noted = click.get_current_context().meta.setdefault(NOTED, set())
    if meaning not in noted:
        noted.add(meaning)
        formatting.note(meaning)
    day = next(iter(zone_by_day))
    return day if value.clock is None else datetime.combine(day, value.clock)


def read_moment(value: Time) -> datetime:
    """Return a time in UTC. Without an offset it is in UTC already, and a date means its midnight."""
    at = dates.beginning(resolved(value))
    try:
        return at.replace(tzinfo=at.tzinfo or UTC).astimezone(UTC)
    except OverflowError:
        fail(f"{at.isoformat()}: the time must fall within years 1 to 9999 in UTC", USAGE)


def moment(value: Time) -> str:
    """Return `read_moment` as RFC 3339."""
    return read_moment(value).isoformat().replace("+00:00", "Z")


def period_of_ticks(since: Time | None, until: Time | None, at: Time | None = None) -> Any:
    """Return `since` and `until` of some ticks as RFC 3339, both included. A date stands for its whole day."""
    if at is not None and (since is not None or until is not None):
        fail("expected either --at, or --since and --until", USAGE)
    first = resolved(at or since)
    last = resolved(at or until)
    end = last if last is None or isinstance(last, datetime) else datetime.combine(last, _END_OF_DAY)
    if first is not None and end is not None and read_moment(first) > read_moment(end):
        fail(f"expected --since before --until, got {first} and {last}", USAGE)
    return {name: moment(value) for name, value in (("since", first), ("until", end)) if value is not None}
