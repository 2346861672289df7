"""The reader of `start_date`, `end_date`, `times` and `revision_since`: days, or times of days."""

from __future__ import annotations

import re
from datetime import UTC, datetime
from typing import Final
from zoneinfo import ZoneInfo

from agent.jobspec.errors import Severity
from agent.jobspec.files.node_reader import Reader
from agent.jobspec.timing.cron import load_location
from agent.jobspec.timing.cron_sets import days_of
from agent.jobspec.timing.time_lists import TimeList
from agent.jobspec.yaml_document import shorten
from prime._dag_contract import TIMES_MAX

_DATE: Final = re.compile(r"[0-9]{4}-[0-9]{2}-[0-9]{2}([T ][0-9]{2}:[0-9]{2}(:[0-9]{2})?(Z|[+-][0-9]{2}:[0-9]{2})?)?")
_DAY: Final = re.compile(r"[0-9]{4}-[0-9]{2}-[0-9]{2}")
_EXPECTED: Final = "a date as YYYY-MM-DD, or with a time as YYYY-MM-DDTHH:MM:SS"


def read_day(reader: Reader, key: str) -> str:
    """Return a date without a time, "" if there is none."""
    return (
        read_date(reader, key, "UTC") if reader.string(key, "", pattern=_DAY, expected="a date as YYYY-MM-DD") else ""
    )


def read_date(reader: Reader, key: str, location: str) -> str:
    """Return a date on the clock of a location, "" if there is none.

    It is `YYYY-MM-DD` for midnight, else `YYYY-MM-DDTHH:MM:SS`. So each time has one text, and texts sort by time.
    """
    text = reader.string(key, "", pattern=_DATE, expected=_EXPECTED)
    if not text:
        return ""
    try:
        at = datetime.fromisoformat(text)
        at = at.astimezone(load_location(location)) if at.tzinfo else at
    except (ValueError, OverflowError):
        reader.problem(key, f"{text} is not a date: the calendar has no such {'time' if ':' in text else 'day'}")
        return ""
    if at.fold:
        reader.problem(key, f"{text} is in the hour that the clock of {location} repeats; choose a time outside it")
        return ""
    return at.replace(tzinfo=None).isoformat().removesuffix("T00:00:00")


def read_times(schedule: Reader, location: str, start: str) -> str:
    """Return `times` as an interval, without those on the days of `except`. "" = there are none."""
    texts = schedule.strings("times")
    final = schedule.boolean("final", False)
    zone = load_location(location)
    if not schedule.has("times"):
        if final:
            schedule.problem("final", "has no effect without `times`; end_date ends an interval", Severity.WARNING)
        return ""
    if not 0 < len(texts) <= TIMES_MAX:
        got = "more" if texts else "none"  # of a list in Python, only the beginning is read
        schedule.problem("times", f"expected a list of 1 to {TIMES_MAX} times, got {got}")
        return ""
    if not (
        schedule.check_items("times", lambda text: _instant(text, zone)) and schedule.check_items("except", days_of)
    ):
        return ""
    days_off = {*days_of(" ".join(schedule.strings("except")))}
    times = sorted({at for text in texts if (at := _instant(text, zone)).astimezone(zone).date() not in days_off})
    begin = datetime.fromisoformat(start or "1970-01-01").replace(tzinfo=zone)
    if not times or times[-1] <= begin:
        schedule.problem("times", "has no tick: expected a time after the start_date, on a day that is not in `except`")
        return ""
    if begin in times:
        message = f"{start} is no tick, because the first window begins then; choose an earlier start_date to run it"
        schedule.problem("times", message, Severity.WARNING)
    return TimeList(tuple(times), final).interval


def _instant(text: str, zone: ZoneInfo) -> datetime:
    """Return a listed time in UTC. As with cron, a skipped time moves forward, and a repeated one is the second."""
    if not _DATE.fullmatch(text):
        raise ValueError(
            f"expected a time as YYYY-MM-DDTHH:MM, optionally with seconds and an offset, got {shorten(text)}"
        )
    try:
        at = datetime.fromisoformat(text)
    except ValueError:
        raise ValueError(f"the calendar has no time {text}") from None
    if not 1970 < at.year < 9997:
        raise ValueError(f"expected a time in the years 1971 to 9996, got {text}")
    return max(at.replace(tzinfo=at.tzinfo or zone, fold=fold).astimezone(UTC) for fold in (0, 1))
