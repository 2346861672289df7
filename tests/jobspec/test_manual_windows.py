"""The notes about the window of a manual run."""

from dataclasses import replace

import pytest

from agent.jobspec.manual_windows import open_window_warning, window_notes
from agent.jobspec.timing.window import Interval
from agent.util.timestamps import moment
from tests.jobspec.windows import at, windows

NOW = moment(at("2026-03-08T02:05"))
TICK = moment(at("2026-03-08T02:00"))
INCREMENTAL = windows("0 2 * * *", preset="incremental").bundle


def test_a_run_just_after_a_tick_is_pointed_to_that_tick():
    note, warning = window_notes(INCREMENTAL, NOW, NOW)
    assert "2026-03-08 02:00:00 up to 2026-03-09 02:00:00 UTC" in note
    assert warning.endswith("--at 2026-03-08T02:00:00Z")
    (note,) = window_notes(INCREMENTAL, TICK, NOW)
    assert "2026-03-07 02:00:00 up to 2026-03-08 02:00:00 UTC" in note


def test_the_window_is_shown_in_its_own_time_zone():
    berlin = windows("0 2 * * *", size="1d").bundle
    window = replace(berlin.job.task.window, location="Europe/Berlin")
    berlin = replace(berlin, job=replace(berlin.job, task=replace(berlin.job.task, window=window)))
    (note,) = window_notes(berlin, NOW, NOW)
    assert "2026-03-07 00:00:00 up to 2026-03-08 00:00:00 Europe/Berlin" in note


@pytest.mark.parametrize(
    ("bundle", "time"),
    [
        (windows("0 2 * * *", size="1d", shift_by="2d").bundle, NOW),  # a forecast
        (windows("0 2 * * *", start="2026-04-01", preset="incremental").bundle, NOW),  # no tick yet
        (INCREMENTAL, moment(at("2026-03-20T02:00"))),  # the request names a future time
    ],
)
def test_a_window_in_the_future_gets_no_warning_if_no_tick_would_be_better(bundle, time):
    assert open_window_warning(bundle, time, NOW) == ""


@pytest.mark.parametrize(
    "bundle",
    [
        windows("0 2 * * *").bundle,
        replace(INCREMENTAL, interval=Interval(TICK, NOW)),
        windows("0 2 * * *", size="3000y").bundle,
    ],
)
def test_a_run_without_a_computed_window_gets_no_note(bundle):
    assert window_notes(bundle, NOW, NOW) == []
