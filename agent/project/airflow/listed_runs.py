"""The `schedule.times` and the window of a DAG with its own timetable, with events or with a relativedelta."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from datetime import datetime, timedelta
from itertools import pairwise, product
from typing import Any

from agent.jobspec.files.job import parse_job
from agent.jobspec.timing import time_lists, window
from agent.jobspec.timing.window import Interval
from agent.project.airflow.facts import Listed
from agent.util.timestamps import moment, timestamp
from prime._dag_contract import TIMES_MAX

Runs = Sequence[tuple[datetime, Interval]]


def refusal(listed: Listed, *, is_own: bool) -> str:
    """Return why a list cannot stand for its timetable; "" = it can."""
    if listed.error:
        return f"cannot list its runs: {listed.error}"
    if listed.is_too_long:
        return f"has more than {TIMES_MAX:,} runs through next year; use cron, or a later start_date"
    if listed.stray is not None and is_own:
        at = timestamp(1000 * listed.stray)
        return f"runs at {at} only without catchup; make it count from the start_date instead of the current time"
    return ""


def keys_of(listed: Listed, zone: str) -> dict[str, Any]:
    """Return `schedule` and `window` for at least one run. Raises ValueError if no window fits."""
    runs = [(moment(1000 * at), Interval(moment(1000 * start), moment(1000 * end))) for at, start, end in listed.runs]
    first_s, start_s, _end_s = listed.runs[0]
    schedule = {
        "times": [timestamp(1000 * at) for at, _start, _end in listed.runs],
        "final": listed.final,
        "location": zone,
        "start_date": timestamp(1000 * (start_s if start_s < first_s else first_s - 86_400)),
    }
    return {"schedule": schedule, "window": {"preset": "incremental"} if _is_incremental(runs) else _sized(runs, zone)}


def ticks_by_end(job: str) -> dict[datetime, datetime]:
    """Return the ticks of a DAG by the ends of their data intervals. job: the YAML of its job.

    The result is empty unless the job has listed times and a window with a size. Any other interval ends at its tick.
    """
    spec = parse_job(job, "job.yaml", ()).draft
    if spec is None or not time_lists.is_list(spec.schedule.interval):
        return {}
    keys = spec.task.window
    if keys is None or keys.preset:  # the window has no size of its own
        return {}
    sized = window.parse(
        3, size=keys.size, offset="", shift_by=keys.shift_by, truncate_to=keys.truncate_to, location=keys.location
    )
    ticks = time_lists.list_of(spec.schedule.interval).times
    return {sized.interval(at).end: at for at in reversed(ticks)}


def _is_incremental(runs: Runs) -> bool:
    meet = all(before.end == after.start for (_, before), (_, after) in pairwise(runs))
    return meet and all(data.start < data.end == at for at, data in runs)


def _sized(runs: Runs, zone: str) -> dict[str, str]:
    """Return the window with one size and one shift that gives each run its data interval."""
    most = 0
    for keys in _windows_like(*runs[0], zone):
        made = window.parse(3, offset="", **keys)
        wrong = (number for number, (at, data) in enumerate(runs) if made.interval(at) != data or at < data.start)
        if (most := max(most, next(wrong, len(runs)))) == len(runs):
            return keys
    at, data = runs[most]
    raise ValueError(
        f"the run at {at.isoformat()} has the data interval {data.start.isoformat()} to {data.end.isoformat()}; "
        "expected intervals from one run to the next, or with a fixed size and shift in whole hours, days or months"
    )


def _windows_like(at: datetime, data: Interval, zone: str) -> Iterator[dict[str, str]]:
    """Yield the windows that may give one run its data interval."""
    for location, unit in product(dict.fromkeys((zone, "UTC")), (window.NO_TRUNCATION, "d", "h", "w", "M", "y")):
        aligned = window.parse(3, size="", offset="", shift_by="", truncate_to=unit, location=location).interval(at).end
        for size, shift in product(_spans(data.end - data.start), _spans(data.end - aligned)):
            yield {"size": size, "shift_by": shift, "truncate_to": unit, "location": location}


def _spans(length: timedelta) -> list[str]:
    hours = length / timedelta(hours=1)
    return [f"{round(hours)}h", f"{round(hours / 24)}d", f"{round(hours / 730.5)}M"]
