"""A year of ticks and windows, as Airflow 2 and Optimus compute them.

`data/airflow_jobs.yaml` has the jobs. `scripts/airflow 2.11.2 ticks` asks a real Airflow for their ticks. The windows
of these ticks were measured with the Go code of goto/optimus at 16e61c9.
"""

from __future__ import annotations

import json
from datetime import timedelta
from itertools import groupby
from typing import Any

import pytest

from agent.jobspec.bundle import Bundle
from agent.jobspec.intervals import interval_of
from agent.jobspec.render.template_context import rfc3339
from agent.jobspec.ticks import next_ticks
from tests.jobspec.airflow_year import BEGIN, DATA, END, NAMES, TICKS, read_jobs, ticks_of, times

_JOBS = read_jobs()
_WINDOWS: dict[str, Any] = json.loads((DATA.parents[1] / "vectors" / "optimus_windows.json").read_text())

# Three windows of prime differ from Optimus' on purpose. Optimus takes the first of two hours with the same name, also
# for a run in the second one, and begins a day that has no midnight at 23:00 of the day before.
_DIFFERENT = {
    ("2026-11-01T00:00:00Z", "2026-11-01T06:00:00Z"): ("2026-10-31T23:00:00Z", "2026-11-01T05:00:00Z"),
    ("2026-03-07T05:00:00Z", "2026-03-08T05:00:00Z"): ("2026-03-07T04:00:00Z", "2026-03-08T04:00:00Z"),
    ("2026-03-08T05:00:00Z", "2026-03-09T04:00:00Z"): ("2026-03-08T04:00:00Z", "2026-03-09T04:00:00Z"),
}
_DIFFERENT_IN = {"hours.new-york", "midnights.havana"}


def test_every_job_was_asked_for() -> None:
    assert list(_JOBS) == list(TICKS) == list(_WINDOWS)


@pytest.mark.parametrize("name", NAMES)
def test_the_ticks_of_a_year_are_those_of_airflow(name: str) -> None:
    expected = ticks_of(name)
    found = next_ticks(_JOBS[name], BEGIN - timedelta(microseconds=1), len(expected) + 1)
    assert [at for at in found if at < END] == expected


@pytest.mark.parametrize("name", NAMES)
def test_the_windows_of_a_year_are_those_of_optimus(name: str) -> None:
    bundle = Bundle(job=_JOBS[name], project="p", namespace="n", plugins={})
    different = _DIFFERENT if name in _DIFFERENT_IN else {}
    intervals = [interval_of(bundle, at) for at in ticks_of(name)]
    windows = [(rfc3339(one.start), rfc3339(one.end)) for one in intervals]
    found = [window for window, _ in groupby(different.get(one, one) for one in windows)]
    expected = [
        (rfc3339(first), rfc3339(last))
        for start, end, count, step_s in _WINDOWS[name]
        for first, last in zip(times(start, count, step_s), times(end, count, step_s), strict=True)
    ]
    assert found == expected
