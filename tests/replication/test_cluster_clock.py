"""The clock of an agent that is alone: jumps, sleep, restarts and reboots (docs/design/cluster.md)."""

from __future__ import annotations

from pathlib import Path

import pytest

from agent.maintenance import clock_file
from agent.replication.cluster_clock import DOWN_MAX_MS, HOLD_MS, SETTLE_MS, ClusterClock
from tests.runtable.builders import HOUR_MS, START_MS

DAY_MS = 24 * HOUR_MS
YEAR_MS = 366 * DAY_MS


class Host:
    """A host with an agent. true_ms: the right time. off_ms: the error of its wall clock."""

    def __init__(self, data: Path) -> None:
        self.data, self.true_ms, self.off_ms, self.booted_ms = data, START_MS, 0, START_MS - HOUR_MS
        self.start()
        self.wait(0)

    def start(self) -> None:
        self.clock = ClusterClock(lambda: self.true_ms + self.off_ms, lambda: self.true_ms - self.booted_ms)
        self.clock.required = True
        clock_file.load(self.data, self.clock, str(self.booted_ms))

    def restart(self, down_ms: int, *, reboot: bool) -> None:
        reading = self.clock.reading()
        assert reading is not None
        clock_file.save(self.data, reading, str(self.booted_ms))
        self.true_ms += down_ms
        if reboot:
            self.booted_ms = self.true_ms - 90_000
        self.start()

    def wait(self, ms: int) -> tuple[int, int]:
        """Let time pass and compare. Return the errors of the time by which the agent acts, and deletes."""
        self.true_ms += ms
        self.clock.compared(1, 0)
        now_ms = self.clock.now_ms()
        return now_ms - self.true_ms, self.clock.settled_ms(now_ms) - self.true_ms


@pytest.fixture
def host(tmp_path: Path) -> Host:
    return Host(tmp_path)


@pytest.mark.parametrize("off_ms", [31_000, DAY_MS, YEAR_MS, -31_000, -YEAR_MS])
def test_a_jump_that_is_corrected_in_time_has_no_effect(host: Host, off_ms: int) -> None:
    for _ in range(2):
        host.off_ms = off_ms
        assert host.clock.now_ms() == host.true_ms
        assert host.wait(1) == host.wait(HOLD_MS - 1) == (0, 0)
        host.off_ms = 0
        assert host.wait(1) == (0, 0)
        assert host.clock.jump is None


def test_a_jump_that_lasts_is_accepted_and_makes_things_old_only_a_day_later(host: Host) -> None:
    host.off_ms = YEAR_MS
    host.wait(0)
    assert host.wait(HOLD_MS) == (YEAR_MS, 0)
    host.restart(1000, reboot=False)
    assert host.wait(SETTLE_MS - 1001) == (YEAR_MS, 0)
    assert host.wait(1) == (YEAR_MS, YEAR_MS)


def test_a_jump_that_is_taken_back_after_it_was_accepted_has_made_nothing_old(host: Host) -> None:
    for off_ms in (YEAR_MS, DAY_MS, 0):
        host.off_ms = off_ms
        host.wait(0)
        assert host.wait(HOLD_MS) == (off_ms, 0)


def test_a_second_jump_must_last_by_itself(host: Host) -> None:
    host.off_ms = DAY_MS
    host.wait(0)
    host.off_ms = YEAR_MS
    assert host.wait(HOLD_MS) == (0, 0)


def test_small_corrections_and_the_time_asleep_count_at_once(host: Host) -> None:
    assert host.wait(7 * DAY_MS) == (0, 0)
    host.off_ms = 29_000
    assert host.wait(0) == (29_000, 29_000)


@pytest.mark.parametrize("off_ms", [DAY_MS, -DAY_MS])
def test_a_restart_does_not_make_a_wrong_clock_count(host: Host, off_ms: int) -> None:
    host.off_ms = off_ms
    host.restart(7 * DAY_MS, reboot=False)
    assert host.clock.now_ms() == host.true_ms
    assert host.wait(0) == (0, 0)


def test_a_host_that_was_off_for_a_week_goes_on_at_once_and_deletes_a_day_later(host: Host) -> None:
    host.restart(7 * DAY_MS, reboot=True)
    assert host.clock.settled_ms(host.clock.now_ms()) == 0
    assert host.wait(0) == (0, -7 * DAY_MS)
    assert host.wait(SETTLE_MS) == (0, 0)


def test_a_host_that_is_off_every_night_still_deletes(host: Host) -> None:
    for _ in range(30):
        host.restart(15 * HOUR_MS, reboot=True)
        host.wait(0)
        assert host.wait(8 * HOUR_MS)[1] > -2 * DAY_MS


@pytest.mark.parametrize("off_ms", [YEAR_MS, -YEAR_MS])
def test_a_host_that_boots_with_a_wrong_clock_goes_on_as_soon_as_that_is_set(host: Host, off_ms: int) -> None:
    host.off_ms = off_ms
    host.restart(HOUR_MS, reboot=True)
    assert host.wait(0)[0] == -HOUR_MS
    host.off_ms = 0
    assert host.wait(20_000) == (0, -HOUR_MS)


def test_a_host_that_was_off_for_months_goes_on_when_its_time_has_lasted(host: Host) -> None:
    host.restart(2 * DOWN_MAX_MS, reboot=True)
    assert host.wait(0)[0] == -2 * DOWN_MAX_MS
    assert host.wait(HOLD_MS)[0] == 0


def test_a_file_that_cannot_be_read_or_written_does_not_stop_the_agent(host: Host) -> None:
    reading = host.clock.reading()
    assert reading is not None
    clock_file.save(host.data / "missing", reading, "boot")
    (host.data / clock_file.NAME).write_bytes(b'{"boot": "\xff')
    host.start()
    assert host.clock.reading() is None
    assert host.wait(0) == (0, 0)
