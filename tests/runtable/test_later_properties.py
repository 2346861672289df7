"""Runs that start later, under random rollbacks, key changes and retries. The model judges by the attempts.

1. A run that waits for its start time never starts after its deployment was rolled back or its key was removed.
2. A run that `retry --latest` has replaced never runs again, and is not replaced again.

`test_properties.py` has too many rules to reach these sequences often.
"""

from __future__ import annotations

from dataclasses import dataclass

import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, precondition, rule
from msgspec.structs import replace

from agent.runtable import commands as c
from agent.runtable.handlers import deployments
from agent.runtable.rows.deployment_rows import Deployed
from agent.runtable.rows.model import Origin, Reason
from agent.runtable.rows.partition_rows import KeyDates, Member
from agent.runtable.rows.schedule_rows import TickLimits
from agent.runtable.table import Table
from agent.service.jobs import later_runs
from agent.util.stamps import Stamp
from tests.framework.effort import examples
from tests.runtable.builders import HOUR_MS, task
from tests.runtable.keying import ACTIVE, Keyed

pytestmark = pytest.mark.no_cover

PICK = st.integers(0, 2)  # counts back from the newest run
JOB = "load.b"


@dataclass
class Requested:
    """What the model knows about a run."""

    start_ms: int
    deployment: int
    is_rolled_back: bool = False
    has_lost_key: bool = False
    replaced_by: str = ""
    has_started: bool = False


class LaterRunsMachine(RuleBasedStateMachine):
    """One partitioned job, whose runs all start later."""

    @initialize()
    def found(self) -> None:
        self.driver = Keyed().begin()
        self.driver.define("load")
        self.requested: dict[str, Requested] = {}
        self.deployments = [0]  # those that have not been undone
        self.has_key = True
        self.deploy()
        self.request()

    def _request(self, start_ms: int) -> c.SubmitRun:
        return c.SubmitRun(
            self.driver.now_ms, f"r{len(self.requested)}", "p", "n", JOB, start_ms, Origin.MANUAL, "me", "a1", "", "",
            HOUR_MS, "bundle", 72 * HOUR_MS, 24 * HOUR_MS, (task(),), start_at_ms=start_ms, start_within_ms=HOUR_MS,
        )  # fmt: skip

    def _picked(self, pick: int) -> str:
        return f"r{max(0, len(self.requested) - 1 - pick)}"

    def _not_started(self) -> list[Requested]:
        return [one for one in self.requested.values() if not one.has_started]

    def _deploy(self, undoes: int = 0) -> int:
        driver = self.driver
        driver.pass_time(1)
        table = driver.table
        waiting = [run for run in table.rows.runs.values() if run.waits_for_time]
        command = c.Deploy(
            driver.now_ms,
            "p",
            deployments.settings_hash(table.rows, "p"),
            b"",
            c.PutProject(driver.now_ms, "p", variables={"v": str(driver.index)}),
            record=Deployed(Stamp(0, "me", 0), ("",), "undo", undoes=undoes),
            undone_runs=later_runs.undone(table, "p", undoes, waiting),
        )
        assert driver.say(replace(command, jobs_seen=deployments.jobs_hash(command, {}.get))).ok
        return table.rows.deployments["p"].records[0].stamp.number

    def _is_remembered(self, run_id: str) -> bool:
        """Return whether the table has a trace of a replacement. Afterwards, only the service can know of it."""
        rows = self.driver.table.rows
        return run_id in rows.finished or self.requested[run_id].replaced_by in rows.runs

    @precondition(lambda self: self.has_key)
    @rule()
    def request(self) -> None:
        command = self._request(self.driver.now_ms + HOUR_MS)
        assert self.driver.say(command).ok
        self.requested[command.run_id] = Requested(command.scheduled_at_ms, self.deployments[-1])

    @precondition(lambda self: len(self.deployments) < 4)
    @rule()
    def deploy(self) -> None:
        self.deployments.append(self._deploy())

    @precondition(lambda self: len(self.deployments) > 1)
    @rule()
    def roll_back(self) -> None:
        undone = self.deployments.pop()
        self._deploy(undone)
        for one in self._not_started():
            one.is_rolled_back |= one.deployment == undone

    @rule(forget=st.booleans())
    def remove_or_add_the_key(self, forget: bool) -> None:
        ended = None if forget else Member(KeyDates(last="2026-03-01"), TickLimits(through_ms=self.driver.now_ms - 1))
        assert self.driver.change(b=ended if self.has_key else ACTIVE) == "ok"
        self.has_key = not self.has_key
        for one in self._not_started():
            one.has_lost_key = not self.has_key and (forget or one.start_ms >= self.driver.now_ms)

    @rule(pick=PICK)
    def cancel(self, pick: int) -> None:
        self.driver.cancel(self._picked(pick))

    @rule(pick=PICK, is_forgotten=st.booleans())
    def retry(self, pick: int, is_forgotten: bool) -> None:
        driver, run_id = self.driver, self._picked(pick)
        if is_forgotten and run_id in driver.table.rows.finished:
            driver.table.forget_finished(run_id)
        one = self.requested[run_id]
        if run_id in driver.table.rows.runs or (one.replaced_by and not self._is_remembered(run_id)):
            return
        record = next(each.record for each in reversed(driver.finished) if each.run.id == run_id)
        row = driver.table.rows.finished.get(run_id)
        driver.say(c.ClearRun(driver.now_ms, run_id, ("bq2bq",), record, row.index if row else 0, "me", "a1", "retry"))

    @precondition(lambda self: self.has_key)
    @rule(pick=PICK)
    def cancel_and_retry_latest(self, pick: int) -> None:
        driver, run_id = self.driver, self._picked(pick)
        driver.cancel(run_id)
        one = self.requested[run_id]
        if one.replaced_by and not self._is_remembered(run_id):
            return
        row = driver.table.rows.finished.get(run_id)
        new = self._request(one.start_ms)
        is_accepted = driver.say(c.RepeatRun(driver.now_ms, new, run_id, row.index if row else 0)).ok
        assert is_accepted is not bool(one.replaced_by)
        if is_accepted:
            one.replaced_by = new.run_id
            self.requested[new.run_id] = Requested(one.start_ms, self.deployments[-1])

    @rule(minutes=st.sampled_from([30, 60]))
    def pass_time(self, minutes: int) -> None:
        self.driver.pass_time(minutes * 60_000)

    @rule()
    def restart_from_a_snapshot(self) -> None:
        self.driver.table = Table.load([self.driver.table.dump()])

    @invariant()
    def only_wanted_runs_are_unfinished_and_none_starts_early(self) -> None:
        driver = self.driver
        for run_id in driver.table.rows.runs:
            one = self.requested[run_id]
            assert not one.is_rolled_back, run_id
            assert not one.has_lost_key, run_id
            assert not one.replaced_by, run_id
        while driver.plan():
            for run_id in list(driver.table.rows.runs):
                if driver.instance("bq2bq", run_id).open_attempt is not None:
                    assert self.requested[run_id].start_ms <= driver.now_ms
                    self.requested[run_id].has_started = True
                    driver.end("bq2bq", Reason.EXIT_CODE, run_id)


LaterRunsMachine.TestCase.settings = settings(max_examples=examples(450), stateful_step_count=25, deadline=None)
TestLaterRuns = LaterRunsMachine.TestCase


def test_a_run_that_missed_its_start_cannot_be_retried_after_a_rollback():
    machine = LaterRunsMachine()
    machine.found()
    machine.pass_time(120)
    machine.cancel_and_retry_latest(0)
    assert machine.driver.finished[-1].run.reason is Reason.LATE
    machine.roll_back()
    machine.retry(0, is_forgotten=False)
    assert not machine.driver.table.rows.runs
