"""Jobs whose schedules run none of their ticks, and requests for backfills of them."""

from __future__ import annotations

from typing import Any

from tests.api.repairing import Warehouse, job

ALL = {"needs_ticks": "all", "max_active_runs": 10, "retry": {"count": 0}}
WEEK = {"window": {"size": "168h", "offset": "0", "truncate_to": "w"}}


def daily(name: str, *above: str, **keys: Any) -> dict[str, Any]:
    """A job whose tick `name N` has the data of N January 2024, up to the 20th. Its schedule runs none of them."""
    return job(name, *above, days=20, **{"behavior": ALL, **keys})


def weekly(name: str, *above: str, **behavior: object) -> dict[str, Any]:
    """A job with the one tick `name 9`: a Wednesday, for Monday the 1st to Sunday the 7th."""
    schedule = {"start_date": "2024-01-10", "interval": "@once"}
    window = {"window": {"size": "1w"}}
    return job(name, *above, task=window, version=3, schedule=schedule, behavior={**ALL, **behavior})


def days(first: int, last: int, *, again: bool = False, **more: object) -> dict[str, Any]:
    return {"backfill": {"from": f"2024-01-{first:02}", "to": f"2024-01-{last:02}", "again": again}, **more}


def taken(house: Warehouse) -> list[str]:
    written, house.written[:] = [line.removesuffix(" v1") for line in house.written], []
    return written
