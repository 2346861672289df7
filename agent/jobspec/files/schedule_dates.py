"""The reader of `start_date`, `end_date` and `revision_since`: a day, or a time of a day."""

from __future__ import annotations

import re
from datetime import datetime
from typing import Final

from agent.jobspec.files.node_reader import Reader
from agent.jobspec.timing.cron import load_location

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
