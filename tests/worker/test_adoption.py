"""An agent goes on with work that another one has begun, and lets go of its own that another one goes on with (P3)."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from agent.runtable import codec
from agent.runtable import commands as c
from agent.runtable.rows.agent_rows import Pause, SavedCluster
from agent.runtable.rows.model import AttemptState
from agent.worker.recovery import orphans as orphans_module
from executors.base import AttemptSpec
from executors.errors import StartRefused, StateLost
from executors.mock import MockEngine
from prime._packed import SENT, Packed
from tests.api.harness import Prime, in_loop, prime
from tests.executors.shared_mock import SharedMockExecutor
from tests.worker.fixtures import GATE, attempts, cleaned, entries, journaled, kill, name_of, records, shown, start

pytestmark = pytest.mark.system


ME, OTHER = "agent-1", "agent-2"
NOWHERE = Path("/nonexistent")
OUTPUT = {"MOCK_OUTPUT": "before\n", "MOCK_DURATION_MS": GATE, "MOCK_OUTPUT_AT_END": "after\n"}


class Pods(SharedMockExecutor):
    """An engine that agents share. failing: what an adoption meets, in order; adopting: one has been asked for."""

    def __init__(self, engine: MockEngine) -> None:
        super().__init__(engine)
        self.failing: list[Exception] = []
        self.answers = asyncio.Event()
        self.answers.set()
        self.asked: list[Any] = []

    async def adopt(self, name: str, directory: Path, facts: Any) -> Any:
        self.asked.append(facts)
        await self.answers.wait()
        if self.failing:
            raise self.failing.pop(0)
        return await super().adopt(name, directory, facts)


@dataclass
class Two:
    """A real agent, and another one that only the table knows: the test says what it does."""

    agent: Prime
    pods: Pods

    async def say(self, command: codec.AnyCommand) -> str:
        return (await self.agent.replica.propose(command)).code

    @property
    def now_ms(self) -> int:
        return self.agent.replica.clock_ms()

    async def lose(self, name: str) -> None:
        row = self.agent.replica.table.rows.agents[name]
        assert await self.say(c.AgentLost(self.now_ms, name, row.epoch)) == "ok"

    async def back(self, name: str) -> None:
        row = self.agent.replica.table.rows.agents[name]
        assert await self.say(c.AgentUp(self.now_ms, row, clean=True, epoch=row.epoch)) == "ok"

    async def elsewhere(self, config: dict[str, str]) -> Any:
        """A run whose task is given to the other agent."""
        await self.agent.apply(**config)
        await self.say(c.AgentDraining(self.now_ms, ME, on=True))
        run = await self.agent.submit()
        await self.agent.until(lambda: bool(attempts(self.agent, run)))
        await self.say(c.AgentDraining(self.now_ms, ME, on=False))
        assert attempts(self.agent, run)[0].agent == OTHER
        return run

    async def begun_elsewhere(self, *, told: bool = True) -> Any:
        """The same, and it runs."""
        run = await self.elsewhere(OUTPUT)
        name = name_of(self.agent, run)
        started = await SharedMockExecutor(self.agent.engine).start(spec(name))
        if told:
            where = (run["id"], "container", 1, OTHER, 1, 1)
            assert await self.say(c.InstanceStarted(self.now_ms, *where, started.started_at_ms, None, {})) == "ok"
        return run

    async def mine(self) -> Any:
        """A run whose task runs here."""
        await self.agent.apply(**OUTPUT)
        await self.say(c.AgentDraining(self.now_ms, OTHER, on=True))
        run = await self.agent.submit()
        await self.agent.running(run["id"])
        await self.say(c.AgentDraining(self.now_ms, OTHER, on=False))
        return run

    async def owned_by(self, run: Any, name: str) -> None:
        await self.agent.until(lambda: attempts(self.agent, run)[0].agent == name)

    async def forgotten(self, run: Any) -> None:
        """Nothing of it is left here, and it goes on."""
        while self.agent.worker.attempts or await entries(self.agent):  # noqa: ASYNC110  nothing tells when
            await asyncio.sleep(0)
        assert not self.agent.logs.directory(run["id"], "container", 1).exists()
        assert attempts(self.agent, run)[0].open
        found = self.agent.engine.find(name_of(self.agent, run))
        assert found is not None
        assert self.agent.engine.names({}) == {found.name}


def spec(name: str) -> AttemptSpec:
    return AttemptSpec(name, NOWHERE, NOWHERE, environment=OUTPUT)


@asynccontextmanager
async def two(root: Path) -> AsyncIterator[Two]:
    async with prime(root) as agent:
        await kill(agent)
        pods = Pods(agent.engine)
        start(agent, pods)
        one = Two(agent, pods)
        row = replace(agent.replica.table.rows.agents[ME], unfenceable=("mock",), adoptable={"mock": pods.engine_id})
        assert await one.say(c.AgentUp(one.now_ms, row)) == "ok"
        assert await one.say(c.AgentUp(one.now_ms, replace(row, id=OTHER, node=2))) == "ok"
        yield one


# -- it takes over -----------------------------------------------------------------------------------------------------


@in_loop
async def test_work_that_another_agent_has_begun_is_seen_through_with_all_of_its_output_p3(tmp_path: Path) -> None:
    async with two(tmp_path) as one:
        run = await one.begun_elsewhere()
        await one.lose(OTHER)
        await one.owned_by(run, ME)
        assert attempts(one.agent, run)[0].earlier == (OTHER,)
        one.agent.engine.release(name_of(one.agent, run))
        assert shown(await one.agent.ended(run["id"])) == [(1, "success", None)]
        assert records(one.agent, run) == ["before", "after"]
        assert one.agent.engine.starts == {name_of(one.agent, run): 1}
        assert one.pods.asked == [{}]


@in_loop
async def test_a_function_whose_value_is_on_the_lost_agent_runs_again_p13(tmp_path: Path) -> None:
    async with two(tmp_path) as one:
        run = await one.begun_elsewhere()
        await one.lose(OTHER)
        await one.owned_by(run, ME)
        out = tmp_path.joinpath("attempts", run["id"], "container", "1", "out")
        out.mkdir(parents=True, exist_ok=True)
        (out / "outputs.json").write_bytes(Packed({"about": {"type": "list"}, "gone": SENT}).head)
        one.agent.engine.release(name_of(one.agent, run))
        await one.agent.until(lambda: len(attempts(one.agent, run)) == 2)
        first = attempts(one.agent, run)[0]
        assert (first.exit_code, first.reason, first.outputs) == (0, "agent_lost", None)


@in_loop
async def test_a_start_that_was_never_told_of_is_found_and_told_p3(tmp_path: Path) -> None:
    async with two(tmp_path) as one:
        run = await one.begun_elsewhere(told=False)
        await one.lose(OTHER)
        await one.owned_by(run, ME)
        await one.agent.until(lambda: attempts(one.agent, run)[0].state is AttemptState.RUNNING)
        assert one.pods.asked == [None]
        one.agent.engine.release(name_of(one.agent, run))
        assert shown(await one.agent.ended(run["id"])) == [(1, "success", None)]


@in_loop
async def test_what_is_not_found_never_begins_and_is_run_again_without_a_retry_p3(tmp_path: Path) -> None:
    async with two(tmp_path) as one:
        run = await one.elsewhere({})
        await one.lose(OTHER)
        assert shown(await one.agent.ended(run["id"])) == [(1, "failed", "agent_lost"), (2, "success", None)]
        with pytest.raises(StartRefused):  # it was under way all the time
            await one.pods.start(spec(name_of(one.agent, run)))
        assert one.agent.engine.starts == {name_of(one.agent, run, 2): 1}


@in_loop
async def test_a_cancel_before_the_adoption_is_carried_out_after_it(tmp_path: Path) -> None:
    async with two(tmp_path) as one:
        run = await one.begun_elsewhere()
        await one.agent.ok("POST", f"/api/v1/runs/{run['id']}/cancel", {})
        await one.lose(OTHER)
        assert shown(await one.agent.ended(run["id"])) == [(1, "cancelled", "cancelled")]


@in_loop
async def test_work_whose_state_is_lost_is_ended_by_who_was_to_go_on_with_it_p3(tmp_path: Path) -> None:
    async with two(tmp_path) as one:
        one.pods.failing = [StateLost("its record is damaged")]
        run = await one.begun_elsewhere()
        await one.lose(OTHER)
        assert shown(await one.agent.ended(run["id"])) == [(1, "failed", "executor_error")]


@in_loop
async def test_an_adopter_that_meets_an_error_of_its_own_ends_the_work_before_it_says_so_p3(tmp_path: Path) -> None:
    async with two(tmp_path) as one:
        one.pods.failing = [RuntimeError("nobody has foreseen this")]
        run = await one.begun_elsewhere()
        await one.lose(OTHER)
        assert shown(await one.agent.ended(run["id"])) == [(1, "failed", "executor_error")]
        await cleaned(one.agent)  # which refuses to remove what runs
        assert not one.agent.engine.names({})


@in_loop
@pytest.mark.parametrize("found", [True, False])
async def test_an_adopter_that_is_started_again_goes_on_where_it_was(tmp_path: Path, found: bool) -> None:
    async with two(tmp_path) as one:
        run = await one.begun_elsewhere()
        if not found:
            one.pods.answers.clear()
        await one.lose(OTHER)
        while not (found and any(entry.started for entry in (await entries(one.agent)).values())):
            if not found and one.pods.asked:
                break
            await asyncio.sleep(0)
        await kill(one.agent)
        again = Pods(one.agent.engine)
        start(one.agent, again)
        one.agent.engine.release(name_of(one.agent, run))
        assert shown(await one.agent.ended(run["id"])) == [(1, "success", None)]
        assert again.asked == [{}]
        assert one.agent.engine.starts == {name_of(one.agent, run): 1}


# -- it lets go --------------------------------------------------------------------------------------------------------


@in_loop
async def test_work_that_another_agent_goes_on_with_is_left_alone_p3(tmp_path: Path) -> None:
    async with two(tmp_path) as one:
        run = await one.mine()
        await one.lose(ME)
        await one.owned_by(run, OTHER)
        await one.forgotten(run)
        await one.back(ME)
        await one.lose(OTHER)
        await one.owned_by(run, ME)
        one.agent.engine.release(name_of(one.agent, run))
        assert shown(await one.agent.ended(run["id"])) == [(1, "success", None)], "and is its own again"
        assert records(one.agent, run) == ["before", "after"]


@in_loop
@pytest.mark.parametrize("ended", [True, False])
async def test_an_agent_that_was_away_leaves_alone_what_has_another_one_since_p3(tmp_path: Path, ended: bool) -> None:
    """Also where it knows the end, and could tell nobody: the other one still has to ask how it ended."""
    async with two(tmp_path) as one:
        run = await one.mine()
        name = name_of(one.agent, run)
        await kill(one.agent)
        if ended:
            await journaled(one.agent, lambda journal: journal.ended(name, b"its end"))
        await one.lose(ME)
        await one.owned_by(run, OTHER)
        await one.back(ME)
        start(one.agent, Pods(one.agent.engine))
        await one.forgotten(run)


@in_loop
async def test_work_that_the_table_has_closed_is_ended(tmp_path: Path) -> None:
    """An operator took it for stopped."""
    async with two(tmp_path) as one:
        run = await one.mine()
        await one.say(c.AgentDraining(one.now_ms, OTHER, on=True))
        await one.lose(ME)
        await one.agent.ok("POST", f"/api/v1/runs/{run['id']}/cancel", {"assume_stopped": True})
        await cleaned(one.agent)  # which refuses to remove what runs
        assert not one.agent.engine.names({})


# -- what nobody has ---------------------------------------------------------------------------------------------------


@in_loop
async def test_in_an_engine_that_agents_share_only_what_the_table_has_closed_is_ended_p3(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with two(tmp_path) as one:
        run = await one.begun_elsewhere()
        name = name_of(one.agent, run)
        closed, before = name.replace(run["id"], "0123456789abcdef"), name.replace("-1-", "-0-", 1)
        for stray in (closed, before):
            await one.pods.start(spec(stray))
        orphans = one.agent.worker.orphans
        await orphans.end_strays(["mock"])
        rows = one.agent.replica.table.rows
        rows.pause = Pause(0, SavedCluster((), alone=False, runs=0))
        assert not await orphans.closed_in(one.pods), "they may be those of another restore of the same snapshot"
        rows.pause = None
        assert await orphans.closed_in(one.pods) == {closed}
        assert one.agent.engine.names({}) == {name, closed, before}, "a look may come between an end and its clean-up"
        monkeypatch.setattr(orphans_module, "CHECK_S", 0.01)
        await kill(one.agent)
        start(one.agent, Pods(one.agent.engine))
        while closed in one.agent.engine.names({}):  # noqa: ASYNC110  nothing tells
            await asyncio.sleep(0.01)
        assert one.agent.engine.names({}) == {name, before}, "of an earlier generation an operator decides"
        assert attempts(one.agent, run)[0].open
