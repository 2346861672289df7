"""A successful run in Airflow that belongs to no tick, as a capture and its import have it."""

from __future__ import annotations

from datetime import datetime
from typing import Annotated

import msgspec

_Time = Annotated[datetime, msgspec.Meta(tz=True)]
_Name = Annotated[str, msgspec.Meta(max_length=250)]  # as in Airflow's database


class UnscheduledSuccess(msgspec.Struct, frozen=True, kw_only=True):
    """A successful manual or asset-triggered run, with Airflow's field names. A run that was marked can lack times."""

    run_id: _Name
    run_type: _Name
    logical_date: _Time
    run_after: _Time
    data_interval_start: _Time | None = None
    data_interval_end: _Time | None = None
    start_date: _Time | None = None
    end_date: _Time | None = None
