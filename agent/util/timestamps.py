"""Conversion between the table's times, in milliseconds since the epoch, and those of people and job files. No I/O."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from typing import Final

_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)
_MILLISECOND: Final = timedelta(milliseconds=1)


def moment(at_ms: int) -> datetime:
    """Return an aware time in UTC."""
    return _EPOCH + at_ms * _MILLISECOND


def milliseconds(at: datetime) -> int:
    """Return milliseconds since the epoch. at: an aware time."""
    return (at - _EPOCH) // _MILLISECOND


def timestamp(at_ms: int) -> str:
    """Return a time such as `2021-02-10T10:00:00Z`."""
    return f"{moment(at_ms):%Y-%m-%dT%H:%M:%SZ}"
