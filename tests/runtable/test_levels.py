"""Feature levels: which rules apply an entry, and which agents may join."""

from __future__ import annotations

import io
import zipfile
from typing import get_args, get_type_hints

import msgspec
import pytest

from agent.migrations import released
from agent.runtable import codec
from agent.runtable import commands as c
from agent.runtable.apply import HANDLERS, apply
from agent.runtable.levels import NEWEST, PREVIOUS
from agent.runtable.rows.agent_rows import Agent
from agent.runtable.rows.replay_rows import RepairTerms
from agent.runtable.table import Table
from tests.runtable.builders import START_MS, Driver, table_at

FIRST = """Found SetLimits SetLeaseTerms AgentUp AgentLost AgentDraining AgentRemoved PutProject PutPlugins PutJobs
DeleteJob PutSecret DeleteSecret PutToken DeleteToken SubmitRun Assign InstanceStarted InstanceEnded CancelRun ClearRun
MarkInstance AdvanceTime SubmitPipeline CancelPipeline ClearRuns GateAnswered
ImportRun CreateReplay ReplayTicks CancelReplay ResumeReplay Delivered NotDelivered
RetryEvent NextGeneration Adopt ResealSecret"""


@pytest.fixture
def driver() -> Driver:
    return Driver().found()


def code_of(driver: Driver, data: bytes) -> str:
    return apply(driver.table, driver.index + 1, data).code


def up(driver: Driver, agent: str, level: int) -> str:
    return driver.say(c.AgentUp(driver.now_ms, Agent(agent, 0, "", "", 4, ("mock",), "0", level=level))).code


def test_every_command_has_a_level_and_a_new_one_is_not_of_the_first() -> None:
    assert codec.LEVELS.keys() == set(get_args(codec.AnyCommand))
    assert {one.__name__ for one, level in codec.LEVELS.items() if level == 1} == set(FIRST.split())
    assert max(codec.LEVELS.values()) <= NEWEST < 128


def test_every_handler_takes_the_commands_that_it_is_listed_for() -> None:
    for command, handler in HANDLERS.items():
        _table, taken, _result = get_type_hints(handler).values()
        assert issubclass(command, taken), command


def test_the_level_stands_before_the_command_and_a_log_of_before_has_none() -> None:
    command = c.DeleteToken(START_MS, "t")
    data = codec.encode(command)
    assert (data[0], codec.level_of(data), codec.decode(data)) == (1, 1, command)
    bare = msgspec.msgpack.encode(command)
    assert (codec.level_of(bare), codec.decode(bare)) == (1, command)
    assert (codec.level_of(b""), codec.decode(b"")) == (1, None)


def test_a_new_cluster_has_the_newest_level_and_masks_secrets(driver: Driver) -> None:
    assert (driver.table.rows.level, driver.table.rows.limits.mask_secrets) == (NEWEST, True)


@pytest.mark.parametrize("level", [1, 3, 17])
def test_the_released_rules_apply_the_log_until_the_last_agent_is_upgraded(level: int) -> None:
    driver = Driver(table_at(level), level=level).found()
    driver.submit(run_id="old")
    assert up(driver, "a2", NEWEST) == "ok"
    assert driver.say(c.EndRepairPart(START_MS, "r-1", 0, 1)).code == "newer_level"
    driver.go("bq2bq", run_id="old")
    assert [ended.run.state for ended in driver.finished] == ["success"]
    assert up(driver, "a1", NEWEST) == "ok"
    assert driver.say(c.EndRepairPart(START_MS, "r-1", 0, 1)).code == "unknown_replay"
    assert driver.table.rows.limits.mask_secrets


def test_the_rules_of_the_previous_release_know_its_commands() -> None:
    driver = Driver(table_at(PREVIOUS), level=PREVIOUS).found()
    assert driver.say(c.EndRepairPart(START_MS, "r-1", 0, 1)).code == "unknown_replay"
    assert (up(driver, "a1", NEWEST), driver.table.rows.level) == ("ok", NEWEST)


def test_a_command_that_only_released_rules_apply_changes_nothing(driver: Driver) -> None:
    assert driver.say(c.RepairTick(START_MS, "r-1", 0, 1, None, None, done=True)).code == "invalid"


def test_the_clusters_level_is_what_all_know_the_lost_ones_too_until_they_are_removed(driver: Driver) -> None:
    rows = driver.table.rows
    assert up(driver, "a2", NEWEST + 1) == "ok"
    driver.lose("a1")
    assert rows.level == NEWEST
    driver.say(c.AgentRemoved(START_MS, "a1"))
    assert rows.level == NEWEST + 1


def test_an_agent_below_the_clusters_level_is_not_let_in_and_none_goes_back(driver: Driver) -> None:
    assert up(driver, "a2", PREVIOUS) == up(driver, "a1", PREVIOUS) == "older_level"
    assert (list(driver.table.rows.agents), driver.table.rows.level) == (["a1"], NEWEST)


def test_the_level_stays_when_no_agent_is_left_the_log_may_have_used_it(driver: Driver) -> None:
    driver.lose("a1")
    assert driver.say(c.AgentRemoved(START_MS, "a1")).ok
    copy = Table.load([driver.table.dump()])
    assert (copy.rows.agents, copy.rows.level) == ({}, NEWEST)


def test_a_command_of_a_level_this_program_does_not_know_changes_nothing_at_all(driver: Driver) -> None:
    before = driver.table.dump()
    later = bytes((NEWEST + 1,)) + codec.encode(c.DeleteToken(START_MS + 1, "t"))[1:]
    assert (code_of(driver, later), driver.table.dump()) == ("newer_level", before)


def test_a_command_with_another_level_than_its_own_is_not_read(driver: Driver) -> None:
    assert code_of(driver, b"\x02" + codec.encode(c.DeleteToken(START_MS, "t"))[1:]) == "undecodable"


def test_the_store_keeps_what_only_the_released_rules_read(driver: Driver) -> None:
    terms = RepairTerms(("r-1",), 0, relied_on=("p/a", "p/c"))
    assert [terms.relies_on(key) for key in ("p/0", "p/a", "p/b")] == [False, True, False]
    driver.submit()
    driver.run().pile_max = 2
    driver.table.concurrency.add(driver.run())
    assert driver.table.concurrency.piled == {"r1"}


def test_a_repair_names_the_fresh_ticks_that_it_repeats() -> None:
    terms = RepairTerms(("r-1",), 0, again=((0, 5), (1, 3)))
    assert [terms.runs_again(*tick) for tick in ((0, 3), (0, 5), (1, 3), (1, 5))] == [False, True, True, False]


def test_an_archive_is_imported_beside_other_modules(monkeypatch: pytest.MonkeyPatch) -> None:
    packed = io.BytesIO()
    with zipfile.ZipFile(packed, "w") as archive:
        archive.writestr("rules_0/__init__.py", "")
        archive.writestr("rules_0/codec.py", "")
        archive.writestr("rules_0/apply.py", "import importlib.util\nFOUND = importlib.util.find_spec('no_such_rule')")
    monkeypatch.setattr(released, "LEVELS", (0,))
    monkeypatch.setattr(released, "archives", lambda: {"rules_0": zipfile.ZipFile(packed)})
    assert released.rules.__wrapped__(0).FOUND is None
