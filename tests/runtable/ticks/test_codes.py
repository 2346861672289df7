"""The record of which code wrote each tick."""

from __future__ import annotations

from dataclasses import dataclass

import pytest
from msgspec.structs import replace

from agent.lineage.job_keys import record_of
from agent.runtable import commands as c
from agent.runtable.rows.catalog_rows import Job
from agent.runtable.rows.code_rows import CODE_RANGES_MAX, CODES_MAX, EARLIER, CodeChange, Codes
from agent.runtable.rows.model import InstanceState, Kept, Origin, RunState
from agent.runtable.rows.tick_rows import TickState
from tests.runtable.builders import task
from tests.runtable.hourly import HOURLY, Hourly, at

FIRST_SPEC = "0" * 64


def digest(text: str) -> bytes:
    return text.encode().ljust(16)


@dataclass
class Edited(Hourly):
    """A driver with the job `j`, whose code is a text."""

    text: str = "first"

    @property
    def codes(self) -> Codes:
        return Codes.unpacked(record_of(self.table, ("p", "j")).codes)

    @property
    def spec(self) -> str:
        return self.table.rows.jobs["p"]["j"].spec

    def store(self, spec: str, changes: dict[str, CodeChange | None] | None) -> None:
        job = Job("n", spec, "me", "", "0 * * * *", "bq2bq", self.now_ms)
        assert self.say(c.PutScheduledJobs(self.now_ms, "p", {"j": job}, {}, {"j": HOURLY}, codes=changes)).ok

    def edit(self, text: str) -> int:
        """Apply another code, and return its number."""
        self.store(f"spec{self.index}", {"j": CodeChange(self.spec, digest(self.text), digest(text))})
        self.text = text
        return self.codes.present

    def load(self, *hours: int) -> None:
        """Let ticks succeed with the applied code. Another scheduler reports those that had a run."""
        for hour in hours:
            if self.state("j", hour) is TickState.NONE:
                self.ran("j", hour, code=self.codes.present)
            else:
                self.report("j", hour, RunState.FAILED)
                self.report("j", hour, RunState.SUCCESS)

    def numbers(self, count: int) -> list[int]:
        return [self.codes.at(at(hour)) for hour in range(count)]


@pytest.fixture
def d() -> Edited:
    driver = Edited()
    driver.begin("j")
    driver.now_ms = at(400)
    return driver


def test_a_job_whose_code_has_never_changed_stores_nothing(d: Edited) -> None:
    d.load(0, 1)
    d.store("new owner", {"j": CodeChange(FIRST_SPEC)})
    d.store("no days", {"j": None})
    d.store("by an earlier release", None)
    assert d.record("j").codes == b""
    assert d.codes.present == 1
    assert Codes.unpacked(record_of(d.table, ("p", "unknown")).codes).present == 1


def test_a_revert_gets_its_number_back_so_the_ticks_in_between_are_the_odd_ones(d: Edited) -> None:
    d.load(0, 1)
    assert d.edit("second") == 2
    d.load(2, 3)
    assert d.edit("first") == 1
    d.load(4)
    assert d.numbers(5) == [1, 1, 2, 2, 1]
    assert d.edit("third") == 3


def test_a_run_of_the_old_code_that_ends_after_the_apply_records_the_old_code(d: Edited) -> None:
    waiting = d.accept("j", 1)
    d.edit("second")
    d.load(0, 2)
    d.go("bq2bq", run_id=waiting)
    assert d.numbers(3) == [2, 1, 2]


def test_marks_and_imports_record_the_applied_code(d: Edited) -> None:
    d.load(0)
    failed = d.failed("j", 1)
    d.load(3, 4)
    waiting = d.accept("j", 2)
    d.edit("second")
    assert d.mark_run(failed, failed=False).ok
    assert d.mark("bq2bq", InstanceState.SUCCESS, run_id=waiting).ok
    d.report("j", 4, RunState.SUCCESS)
    assert d.numbers(5) == [1, 2, 2, 1, 2]


def test_failures_and_manual_runs_record_nothing(d: Edited) -> None:
    d.load(0, 1)
    d.edit("second")
    before = d.codes
    d.ran("j", 0, code=2, origin=Origin.MANUAL)
    d.failed("j", 2)
    assert d.codes == before


def test_ticks_without_a_success_take_no_range(d: Edited) -> None:
    d.failed("j", 0)
    d.edit("second")
    d.load(*range(1, 80, 2))
    assert d.codes.numbers == (2,)


def test_a_record_that_is_not_filled_keeps_the_first_code_for_its_unknown_past(d: Edited) -> None:
    d.table.put_record("p/j", replace(d.record("j"), filled=False))
    d.edit("second")
    d.load(5)
    assert d.numbers(6) == [1, 1, 1, 1, 1, 2]


def test_a_run_records_the_code_of_kept_work_until_that_work_runs_again(d: Edited) -> None:
    plans = (task("a"), task("b", ("a",)))
    first = d.accept("j", 0, plans=plans)
    d.go("a", run_id=first)
    d.go("b", run_id=first)
    d.edit("second")
    run = c.SubmitWithCode(
        d.now_ms, "again", "p", "n", "j", at(0), Origin.REPLAY, "me", "a1", "", "", 1000, "bundle", 10**8, 10**8, plans,
        previous_ms=at(-1), code=2,
    )  # fmt: skip
    kept = (c.KeptInstance("a", InstanceState.SUCCESS, Kept(first)),)
    assert d.say(c.RepeatRun(d.now_ms, run, first, d.table.rows.finished[first].index, kept=kept, kept_code=1)).ok
    d.go("b", run_id="again")
    assert d.numbers(1) == [1]
    d.clear("again", "a", "b")
    d.go("a", run_id="again")
    d.go("b", run_id="again")
    assert d.numbers(1) == [2]


def test_an_apply_that_another_one_has_overtaken_gets_a_new_number(d: Edited) -> None:
    d.edit("second")
    d.store("third", {"j": CodeChange(FIRST_SPEC)})  # it has the first code, but the second is applied by now
    assert d.codes.present == 3
    d.store(FIRST_SPEC, {})  # its proposer saw no change at all
    assert d.codes.present == 4


def test_a_repeated_command_raises_the_number_once(d: Edited) -> None:
    by_variable = CodeChange(d.spec, digest("first"), digest("second"))
    by_file = CodeChange(d.spec, digest("second"), digest("third"))
    for _ in range(2):
        assert d.say(c.PutProject(d.now_ms, "p", variables={"a": "b"}, codes={"j": by_variable, "gone": by_file})).ok
    for _ in range(2):
        d.store("edited", {"j": by_file})
    assert [code.number for code in d.codes.known] == [1, 2, 3]


def test_codes_without_ticks_are_forgotten_first_p12(d: Edited) -> None:
    d.load(0)
    d.edit("second")
    waiting = d.accept("j", 1, code=2)
    for number in range(CODES_MAX):
        d.edit(f"try {number}")
    d.go("bq2bq", run_id=waiting)
    assert d.numbers(2) == [1, EARLIER]
    assert d.edit("first") == 1


def test_an_edit_before_each_tick_stays_within_the_limits_p12(d: Edited) -> None:
    for hour in range(40):
        d.edit(f"edit {hour}")
        d.load(hour)
    assert d.numbers(40) == [EARLIER] * 25 + list(range(27, 42))
    assert len(d.codes.known) < CODES_MAX


def test_scattered_codes_merge_into_earlier_and_repairs_from_the_oldest_tick_end_p12(d: Edited) -> None:
    d.load(*range(40))
    d.edit("second")
    d.load(*range(1, 40, 2))
    assert len(d.codes.ends) <= CODE_RANGES_MAX
    assert d.numbers(40)[0] == EARLIER
    assert d.numbers(40)[-4:] == [1, 2, 1, 2]
    assert len(d.record("j").codes) <= 1024
    for _ in range(2):
        d.load(*(hour for hour, number in enumerate(d.numbers(40)) if number != 2))
    assert d.codes.numbers == (2,)


def test_the_tick_that_was_just_written_keeps_its_code_at_the_limit(d: Edited) -> None:
    d.load(*range(40))
    d.edit("second")
    d.load(0, *range(10, 40, 2))
    assert len(d.codes.ends) == CODE_RANGES_MAX
    d.load(5)
    assert d.numbers(10) == [EARLIER] * 5 + [2] + [EARLIER] * 4


def test_a_job_that_moves_to_other_variables_gets_a_new_number_with_the_same_spec(d: Edited) -> None:
    d.store(FIRST_SPEC, {"j": CodeChange(FIRST_SPEC, digest("first"), digest("second"))})
    assert d.codes.present == 2
