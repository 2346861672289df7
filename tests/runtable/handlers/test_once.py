"""What is never to be retried begins once, and each tick of a schedule has one run: whatever is evicted, replayed from
the log, restored from a snapshot or lost with an agent (R5). Only an operator's word lets it begin again.
"""

from __future__ import annotations

from collections import Counter

import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, rule

from agent.runtable import commands as c
from agent.runtable.apply import apply
from agent.runtable.rows.model import Limits, OnAgentLost, Origin, Reason
from agent.runtable.table import Table
from tests.framework.effort import examples
from tests.runtable.builders import HOUR_MS, START_MS, Driver, task

pytestmark = pytest.mark.no_cover  # measured, it takes three times as long, and each rule has a test of its own

PICK = st.integers(0, 9)


class OnceMachine(RuleBasedStateMachine):
    """A few runs of one job, with `on_agent_lost: fail` and no retries, in a table that remembers few of them."""

    @initialize()
    def found(self) -> None:
        self.driver = Driver().found()
        self.driver.say(c.SetLimits(START_MS, Limits(finished_max=1)))
        self.count = 0
        self.ticks = [START_MS]
        self.begun: Counter[str] = Counter()  # how often, by run: known to nobody but the world outside
        self.asked: Counter[str] = Counter()  # by an operator, once more
        self.ran: set[int] = set()  # ticks
        self.save()

    @rule(back=st.integers(0, 3))
    def the_schedule_gives_a_tick(self, back: int) -> None:
        """The next, or one that it has given before."""
        if not back:
            self.ticks.append(max(self.ticks[-1], self.driver.now_ms) + 1)
        self.count += 1
        plan, at_ms = task(on_agent_lost=OnAgentLost.FAIL), self.ticks[-1 - back % len(self.ticks)]
        given = self.driver.submit(
            plan, run_id=f"r{self.count}", origin=Origin.SCHEDULE, scheduled_at_ms=at_ms, timeout_ms=99 * HOUR_MS
        )
        if given.code == "ok":
            assert at_ms not in self.ran
            self.ran.add(at_ms)

    @rule(pick=PICK, saved=st.booleans())
    def work_begins(self, pick: int, saved: bool) -> None:
        """saved: a snapshot is, just before that."""
        if saved:
            self.save()
        self.driver.plan()
        for run_id in self._given_out(pick):
            if self.driver.start("bq2bq", run_id).ok:
                self.begun[run_id] += 1

    @rule(pick=PICK, reason=st.sampled_from([None, *Reason]))
    def work_ends(self, pick: int, reason: Reason | None) -> None:
        for run_id in self._given_out(pick):
            self.driver.end("bq2bq", reason, run_id)

    def _given_out(self, pick: int) -> list[str]:
        runs = sorted(run_id for keys in self.driver.table.assigned.values() for run_id, _name in keys)
        return [runs[pick % len(runs)]] if runs else []

    @rule()
    def an_agent_is_lost_and_returns(self) -> None:
        for agent in list(self.driver.table.rows.agents):
            self.driver.lose(agent)
            self.driver.up(agent, clean=True)

    @rule()
    def an_operator_runs_one_again(self) -> None:
        for run_id, row in self.driver.table.rows.finished.items():
            record = next(one.record for one in reversed(self.driver.finished) if one.run.id == run_id)
            cleared = c.ClearedRun(run_id, ("bq2bq",), record, row.index)
            self.asked[run_id] += 1
            assert self.driver.say(c.ClearRuns(self.driver.now_ms, (cleared,), "me", "a1", "retry")).ok
            return

    @rule()
    def an_hour_passes(self) -> None:
        self.driver.pass_time(HOUR_MS)

    @rule()
    def an_agent_starts_from_a_snapshot_and_its_log(self) -> None:
        dump, index, _finished = self.saved
        table = Table.load([dump])
        for at, data in enumerate(self.driver.log[index:], start=index + 1):
            apply(table, at, data)
        assert table.dump() == self.driver.table.dump()
        self.driver.table = table

    @rule()
    def save(self) -> None:
        self.saved = (self.driver.table.dump(), self.driver.index, len(self.driver.finished))

    @rule()
    def the_cluster_is_restored(self) -> None:
        driver, (dump, index, finished) = self.driver, self.saved
        driver.table, driver.index = Table.load([dump]), index
        del driver.log[index:], driver.finished[finished:]
        driver.now_ms += 1000
        assert driver.say(c.NextGeneration(driver.now_ms)).ok
        driver.up(f"a{driver.table.rows.generation}")
        self.save()

    @invariant()
    def nothing_has_begun_more_often_than_somebody_asked_for(self) -> None:
        assert all(count <= 1 + self.asked[run_id] for run_id, count in self.begun.items())


OnceMachine.TestCase.settings = settings(max_examples=examples(100), stateful_step_count=30, deadline=None)
TestOnce = OnceMachine.TestCase
