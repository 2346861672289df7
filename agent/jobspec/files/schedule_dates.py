"""The reader of `start_date`, `end_date`, `times` and `revision_since`: days, or times of days."""

from __future__ import annotations

from contextlib import suppress
from datetime import UTC, datetime
from typing import Final
from zoneinfo import ZoneInfo

from agent.jobspec.errors import Severity
from agent.jobspec.files.node_reader import Reader
from agent.jobspec.timing.cron import load_location
from agent.jobspec.timing.cron_sets import days_of
from agent.jobspec.timing.time_lists import TimeList
from agent.jobspec.yaml_document import shorten
from agent.util import dates
from prime._dag_contract import TIMES_MAX

_EXPECTED: Final = "a date as YYYY-MM-DD, or with a time as YYYY-MM-DDTHH:MM:SS"


def read_day(reader: Reader, key: str) -> str:
    """Return a date without a time, "" if there is none."""
    text = reader.string(key, "", expected="a date as YYYY-MM-DD")
    try:
        return dates.parse_day(text).isoformat() if text else ""
    except ValueError as error:
        reader.problem(key, f"{shorten(text)}: {error}")
        return ""


def normalised_days(text: str) -> str:
    """Return an item of `except`, which has one or several days, as jobs store it. Raises ValueError."""
    with suppress(ValueError):
        days_of(text)
        return text
    has_month_name = any(character.isalpha() for character in text)
    try:
        words = [text] if has_month_name else text.replace(",", " ").split()
        return " ".join(dates.parse_day(word).isoformat() for word in words)
    except ValueError as error:
        raise ValueError(f"{shorten(text)}: {error}") from None


def _time_of(text: str) -> datetime:
    """Parse a date as its midnight, or a time in whole seconds. Raises ValueError, which names the text."""
    try:
        value = dates.parse(text)
    except ValueError as error:
        raise ValueError(f"{shorten(text)}: {error}") from None
    if isinstance(value, datetime) and (value.microsecond or not dates.has_clock(text)):
        raise ValueError(f"{shorten(text)}: expected {_EXPECTED}")
    return dates.beginning(value)


def read_date(reader: Reader, key: str, location: str) -> str:
    """Return a date on the clock of a location, "" if there is none.

    It is `YYYY-MM-DD` for midnight, else `YYYY-MM-DDTHH:MM:SS`. So each time has one text, and texts sort by time.
    """
    text = reader.string(key, "", expected=_EXPECTED)
    if not text:
        return ""
    try:
        at = _time_of(text)
        at = at.astimezone(load_location(location)) if at.tzinfo else at
    except ValueError as error:
        reader.problem(key, str(error))
        return ""
    except OverflowError:
        reader.problem(key, f"{text} is not a valid date or time")
        return ""
    if at.fold:
        reader.problem(
            key,
            f"{text} is ambiguous in {location} because the clocks go back; choose a time outside the repeated hour",
        )
        return ""
    return at.replace(tzinfo=None).isoformat().removesuffix("T00:00:00")


def read_times(schedule: Reader, location: str, start: str) -> str:
    """Return `times` as an interval, without those on the days of `except`. "" = there are none."""
    texts = schedule.strings("times")
    final = schedule.boolean("final", False)
    zone = load_location(location)
    if not schedule.has("times"):
        if final:
            schedule.problem("final", "has no effect without `times`; use end_date with an interval", Severity.WARNING)
        return ""
    if not 0 < len(texts) <= TIMES_MAX:
        got = "more" if texts else "none"  # of a list in Python, only the beginning is read
        schedule.problem("times", f"expected a list of 1 to {TIMES_MAX} times, got {got}")
        return ""
    if not (
        schedule.check_items("times", lambda text: _instant(text, zone))
        and schedule.check_items("except", normalised_days)
    ):
        return ""
    days_off = {*days_of(" ".join(map(normalised_days, schedule.strings("except"))))}
    times = sorted({at for text in texts if (at := _instant(text, zone)).astimezone(zone).date() not in days_off})
    begin = datetime.fromisoformat(start or "1970-01-01").replace(tzinfo=zone)
    if not times or times[-1] <= begin:
        schedule.problem("times", "the job would never run; add a time after start_date, on a day not in `except`")
        return ""
    if begin in times:
        message = (
            f"{start} will not run, because it marks the start of the first window; "
            "choose an earlier start_date to run it"
        )
        schedule.problem("times", message, Severity.WARNING)
    return TimeList(tuple(times), final).interval


def _instant(text: str, zone: ZoneInfo) -> datetime:
    """Return a listed time in UTC. As with cron, a skipped time moves forward, and a repeated one is the second."""
    at = _time_of(text)
    if not 1970 < at.year < 9997:
        raise ValueError(f"expected a time in the years 1971 to 9996, got {text}")
    return max(at.replace(tzinfo=at.tzinfo or zone, fold=fold).astimezone(UTC) for fold in (0, 1))
