"""Dates and times as people write them (docs/reference/formats.md). Errors give the reason, without the text."""

from __future__ import annotations

import re
from contextlib import suppress
from datetime import date, datetime, time
from typing import Final

DAYS_AGO: Final = {"today": 0, "yesterday": 1}  # only the command line resolves these words
_MONTHS: Final = (
    *("january", "february", "march", "april", "may", "june"),
    *("july", "august", "september", "october", "november", "december"),
)
_FORMS: Final = (
    re.compile(r"(?P<year>\d{4})([-/.])(?P<month>\d{1,2})\2 ?(?P<day>\d{1,2})"),  # 2026-03-01, 2026/3/1
    re.compile(r"(?P<year>\d{4})(?P<month>\d\d)(?P<day>\d\d)"),  # 20260301
    re.compile(r"(?P<day>\d{1,2})[ -](?P<month>[a-z]{3,9}),?[ -](?P<year>\d{4})"),  # 1 Mar 2026
    re.compile(r"(?P<month>[a-z]{3,9}) (?P<day>\d{1,2}),? (?P<year>\d{4})"),  # March 1, 2026
)
_WEEK_DATE: Final = re.compile(r"[0-9]{4}-?W[0-9]{2}(-?[0-9])?")  # ISO 8601: 2026-W09-7
_UNCLEAR_ORDER: Final = re.compile(r"\d{1,2}([-/.])\d{1,2}\1(\d\d|\d{4})")  # 01/03/2026, 26-03-01
_WITH_CLOCK: Final = re.compile(r"(?P<day>.{1,32}?)[Tt ](?P<hour>[0-9]{1,2})(?P<rest>(:[0-9]{2}| ?[AaPp]\.?[Mm]\b).*)")
_AFTER_HOUR: Final = re.compile(  # `:30`, `:30:15.5+01:00`, `:30 pm`, `pm`, `:30 UTC`
    r"(?P<minutes>:[0-9:.,]+)? ?((?P<half>[ap])\.?m\.?)? ?(?P<offset>z|utc|gmt|[+-][0-9:.]+)?", re.IGNORECASE
)


class NoDate(ValueError):
    """A text does not look like a date at all, so the caller can say what else it accepts."""


def days_ago(text: str) -> int | None:
    """Return how many days ago `today`, `yesterday` or `3 days ago` is, or None for any other text."""
    found = re.fullmatch(r"([0-9]{1,5}) days? ago", text.lower())
    return int(found[1]) if found else DAYS_AGO.get(text.lower())


def parse_day(text: str) -> date:
    """Parse a date without a time. Raises ValueError."""
    lowered = text.lower()
    if lowered in DAYS_AGO:
        raise ValueError(f"{lowered} only works on the command line; write a date such as 2026-03-08")
    if _UNCLEAR_ORDER.fullmatch(text):
        raise ValueError("the order of day, month and year is ambiguous; write it as YYYY-MM-DD, such as 2026-03-08")
    found = next(filter(None, (form.fullmatch(lowered) for form in _FORMS)), None)
    if found is None and not _WEEK_DATE.fullmatch(text):
        raise NoDate("expected a date such as 2026-03-08")
    try:
        if found is None:
            return date.fromisoformat(text)
        return date(int(found["year"]), _month(found["month"]), int(found["day"]))
    except ValueError:
        raise ValueError("the calendar has no such day") from None


def _month(text: str) -> int:
    """Return the number of a month, given as digits or as the beginning of its name; 0 if there is none."""
    if text.isdecimal():
        return int(text)
    return next((number for number, name in enumerate(_MONTHS, 1) if name.startswith(text)), 0)


def parse(text: str) -> date | datetime:
    """Parse a date, or a date with a time and an optional offset. Raises ValueError."""
    with suppress(NoDate):
        return parse_day(text)
    with suppress(ValueError):
        return datetime.fromisoformat(text)
    found = _WITH_CLOCK.fullmatch(text)
    if found is None:
        raise NoDate("expected a date such as 2026-03-08, or a time such as 2026-03-08T07:30:00Z")
    day = parse_day(found["day"])
    try:
        return datetime.fromisoformat(f"{day}T{_iso_clock(int(found['hour']), found['rest'])}")
    except ValueError:
        raise ValueError("the calendar has no such time; expected one such as 2026-03-08T07:30:00Z") from None


def _iso_clock(hour: int, rest: str) -> str:
    """Return a time of day in ISO 8601, given its hour and the text after that. Raises ValueError."""
    found = _AFTER_HOUR.fullmatch(rest)
    if found is None:
        return f"{hour:02}{rest}"
    if half := found["half"]:
        if not 1 <= hour <= 12:
            raise ValueError(hour)
        hour = hour % 12 + (12 if half.lower() == "p" else 0)
    offset = found["offset"] or ""
    return f"{hour:02}{found['minutes'] or ':00'}{'Z' if offset.isalpha() else offset}"


def has_clock(text: str) -> bool:
    """Return whether a time has its hours and minutes. Without them, ISO parsers read `2026-03-01+02` as 02:00."""
    return _WITH_CLOCK.fullmatch(text) is not None


def beginning(value: date) -> datetime:
    """Return a time as it is, and a date as its midnight, without a time zone."""
    return value if isinstance(value, datetime) else datetime.combine(value, time())
