"""The schedule and the window of a DAG's job."""

from __future__ import annotations

import re
from datetime import UTC, datetime, timedelta
from typing import Any, Final

from agent.jobspec.jobspec import CONTINUOUS
from agent.jobspec.timing.schedules import schedule_of
from agent.project.airflow import listed_runs
from agent.project.airflow.facts import Timing

LONG_AGO: Final = datetime(2020, 1, 1, tzinfo=UTC)  # the start of a DAG that names none
_EPOCH: Final = datetime(1970, 1, 2, tzinfo=UTC)
_EMPTY: Final = {"size": "0h", "truncate_to": "None"}
_ON_ASSETS: Final = ("AssetTriggeredTimetable", "DatasetTriggeredTimetable")
_WITH_DATA: Final = ("CronDataIntervalTimetable", "DeltaDataIntervalTimetable")
_WITH_TRIGGERS: Final = (
    "CronTriggerTimetable",
    "MultipleCronTriggerTimetable",
    "DeltaTriggerTimetable",
    "CronPartitionTimetable",
)
_PARTITIONED: Final = ("CronPartitionTimetable", "PartitionedAtRuntime", "PartitionedAssetTimetable")
_ONCE: Final = "OnceTimetable"
_CONTINUOUS: Final = "ContinuousTimetable"
_SECOND: Final = timedelta(seconds=1)


def refusal(timing: Timing) -> str:
    """Return why prime cannot follow a timetable; "" = it can."""
    name = timing.timetable
    cure = "use cron, a timedelta or assets"
    known = ("NullTimetable", _ONCE, _CONTINUOUS, *_ON_ASSETS, *_WITH_DATA, *_WITH_TRIGGERS)
    is_known = not timing.is_own and name in known
    if name in _PARTITIONED and not timing.is_own:
        if not timing.partitioned:
            return f"the timetable {name} needs Airflow 3.3, and cannot be inside another timetable"
    elif not is_known and timing.listed is None:
        return f"the timetable {name} is not supported; {cure}"
    if timing.on_assets and timing.condition is None:
        return "the schedule refers to an asset that no task or watcher updates; use the Asset itself"
    if timing.listed is not None:
        why = listed_runs.refusal(timing.listed, is_own=timing.is_own)
        return why and f"the timetable {name} {why}"
    if name.startswith("Delta") and not (timing.every_s or 0) >= 1:
        return f"the timetable {name} is supported only with an interval of at least one second"
    if timing.size_s is None or timing.size_s % 3600:
        return f"the timetable {name} is supported only with an interval of whole hours"
    return ""


def keys_of(timing: Timing) -> dict[str, Any]:
    """Return `schedule` and `window`. Raises ValueError for a cron expression, a zone or intervals that do not fit."""
    name = timing.timetable
    if timing.listed is not None and timing.listed.runs:
        return listed_runs.keys_of(timing.listed, _zone(timing.zone))
    if name == _CONTINUOUS:  # each run gets its data interval when it is created (`submit/triggered_runs.py`)
        bounds = {"start_date": timing.start and max(timing.start, _EPOCH), "end_date": timing.end}
        dates = {key: _text(at) for key, at in bounds.items() if at is not None}
        return {"schedule": {"interval": CONTINUOUS, **dates}, "window": _EMPTY}
    if timing.listed is not None or name not in (_ONCE, *_WITH_DATA, *_WITH_TRIGGERS):
        return {"schedule": {"interval": ""}, "window": _EMPTY}
    start = timing.start or LONG_AGO
    end = timing.end
    zone = _zone(timing.zone)
    start = LONG_AGO if start.year < 1970 else start  # such as `datetime.min`
    intervals = ["@once"] if name == _ONCE else list(timing.crons) or [f"@every {int(timing.every_s or 0)}s"]
    if timing.every_s and not timing.catchup:  # Airflow then counts from 1970
        start += timedelta(seconds=-start.timestamp() % timing.every_s)
    if name in _WITH_TRIGGERS:  # its dates bound the ticks themselves, and prime's the ticks before them
        last = end and (end if timing.every_s else _before(timing, zone, end + _SECOND))
        start = _before(timing, zone, start)
        end = last and _before(timing, zone, last) + _SECOND
    if end is not None and _text(end) == _text(start):  # one run; prime needs an end after the start
        end += _SECOND
    dates = {key: _text(at) for key, at in (("start_date", start), ("end_date", end)) if at is not None}
    schedule = {"interval": intervals[0] if len(intervals) == 1 else intervals, "location": zone, **dates}
    sized = {**_EMPTY, "size": f"{int((timing.size_s or 0) // 3600)}h"}
    is_incremental = name in _WITH_DATA or timing.run_offset == -1  # its partition is the time since the previous tick
    return {"schedule": schedule, "window": {"preset": "incremental"} if is_incremental else sized}


def repeats(timing: Timing) -> bool:
    """Return whether a timetable starts one run after another, so that failures can pause it."""
    return bool(timing.crons or timing.every_s or timing.listed) or timing.timetable == _CONTINUOUS


def catches_up(timing: Timing) -> bool:
    """Return whether past ticks get runs. Airflow runs `@once` whenever the DAG appears."""
    if timing.listed is not None:
        return timing.catchup and bool(timing.listed.runs)
    return timing.timetable == _ONCE or (timing.catchup and timing.timetable in (*_WITH_DATA, *_WITH_TRIGGERS))


def _before(timing: Timing, zone: str, at: datetime) -> datetime:
    """Return the last tick before a time."""
    if timing.every_s:
        return at - timedelta(seconds=timing.every_s)
    return max(schedule_of(cron, zone, "").prev(at) for cron in timing.crons)


def _zone(name: str) -> str:
    """Return the name of a zone. pendulum calls a fixed one `+02:00`, and the sign of `Etc/GMT-2` is reversed."""
    fixed = re.fullmatch(r"([+-])(\d\d):00", name)
    return f"Etc/GMT{'-' if fixed[1] == '+' else '+'}{int(fixed[2])}" if fixed else name


def _text(at: datetime) -> str:
    return f"{at.astimezone(UTC):%Y-%m-%dT%H:%M:%SZ}"
