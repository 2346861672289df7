"""What the tests of the worker share: an agent that can be killed and started again, and engines, leases and other
agents that do what the test says.

The agent is that of `tests.api.harness`. A restart is acted by cancelling the worker and starting another on the same
table, journal and engine.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import asynccontextmanager
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

from agent.leases.interface import FOREVER, LeaseGuard
from agent.runtable.rows.model import Attempt
from agent.store.journal import Journal, JournalEntry
from agent.util.ids import AttemptKey
from agent.worker.attempt import attempt_name
from agent.worker.worker import Worker
from executors import log_segments
from executors.base import AttemptSpec, Executor, LogLine, Outcome, Started
from executors.mock import MockEngine, MockExecutor
from tests.api.harness import Prime, prime
from tests.leases.fakes import NoLease

GATE = "gate"


class Faulty(MockExecutor):
    """A mock engine's executor whose calls fail as the test says.

    Attributes:
        failing: {method: the error it raises}.
        held: methods that never return.
        met: set when a method failed or was held.
    """

    def __init__(self, engine: MockEngine) -> None:
        super().__init__(engine)
        self.failing: dict[str, Exception] = {}
        self.held: set[str] = set()
        self.met = asyncio.Event()

    async def _meet(self, method: str) -> None:
        if method in self.held:
            self.met.set()
            await asyncio.Event().wait()
        if method in self.failing:
            self.met.set()
            raise self.failing[method]

    async def fetch(self, spec: AttemptSpec) -> None:
        await self._meet("fetch")

    async def start(self, spec: AttemptSpec) -> Started:
        await self._meet("start")
        return await super().start(spec)

    async def attach(self, name: str, directory: Path) -> Started | None:
        await self._meet("attach")
        return await super().attach(name, directory)

    async def wait(self, name: str, directory: Path) -> Outcome:
        await self._meet("wait")
        return await super().wait(name, directory)

    async def stop(self, name: str, directory: Path, grace_s: float) -> None:
        await self._meet("stop")
        await super().stop(name, directory, grace_s)

    async def remove(self, name: str, directory: Path) -> None:
        await self._meet("remove")
        await super().remove(name, directory)

    async def list_names(self, labels: Mapping[str, str]) -> frozenset[str]:
        await self._meet("list_names")
        return await super().list_names(labels)

    async def logs(
        self, name: str, directory: Path, since_ns: int = 0, *, follow: bool = False
    ) -> AsyncIterator[LogLine]:
        await self._meet("logs")
        async for line in super().logs(name, directory, since_ns, follow=follow):
            yield line


class ControlledLease(NoLease):
    """A lease that the test ends, and whose leader wants attempts stopped."""

    def __init__(self) -> None:
        self.stopped_by_leader: set[AttemptKey] = set()
        self.lease_until_s = FOREVER
        self.may_start_now = True
        self._changed = asyncio.get_running_loop().create_future()

    def stops(self) -> set[AttemptKey]:
        return self.stopped_by_leader

    def may_start(self, _epoch: int) -> bool:
        return self.may_start_now

    def until_s(self, _epoch: int) -> float:
        return self.lease_until_s

    def changed(self) -> asyncio.Future[None]:
        return self._changed

    def notify(self) -> None:
        """Let the worker see what the test has changed."""
        changed, self._changed = self._changed, asyncio.get_running_loop().create_future()
        changed.set_result(None)


class OtherAgents:
    """The other agents of the cluster, which store blobs once `room` is set.

    Attributes:
        errors: raised by the first requests, in turn.
        requested: the last digest of each request.
        stored: all digests that they were sent.
        met: set at each request.
    """

    def __init__(self, *errors: Exception) -> None:
        self.errors, self.requested, self.stored = list(errors), list[str](), set[str]()
        self.room, self.met = asyncio.Event(), asyncio.Event()

    async def fetch_whole(self, kind: str, digest: str, *, read: bool = False) -> None:
        """Do nothing: the blob is on this disk."""

    async def spread_whole(self, kind: str, digest: str) -> None:
        """Store a manifest."""
        assert kind == "manifest"
        await self.spread([digest])

    async def spread(self, digests: Sequence[str]) -> None:
        """Store blobs, or fail as the test says."""
        self.requested.append(digests[-1])
        self.stored |= set(digests)
        self.met.set()
        if self.errors:
            raise self.errors.pop(0)
        await self.room.wait()


async def kill(agent: Prime) -> None:
    """End the worker as a killed agent would: nothing more is journaled or told. What runs goes on."""
    task = agent.tasks.pop()
    task.cancel()
    await asyncio.gather(task, return_exceptions=True)


def start(agent: Prime, executor: Executor | None = None, lease: LeaseGuard | None = None, **settings: Any) -> Worker:
    """Start another worker on what the last one has left."""
    old = agent.worker
    executor = executor or MockExecutor(agent.engine)
    agent.worker = Worker(
        old.replica,
        old.journal,
        old._journal_thread,
        {executor.kind: executor},
        old._renderer,
        old._logs,
        replace(old._settings, **settings),
        lease or NoLease(),
    )
    agent.tasks.append(asyncio.create_task(agent.worker.run_forever()))
    return agent.worker


@asynccontextmanager
async def faulty(root: Path) -> AsyncIterator[tuple[Prime, Faulty]]:
    """An agent whose engine fails on demand."""
    async with prime(root) as agent:
        await kill(agent)
        executor = Faulty(agent.engine)
        start(agent, executor)
        yield agent, executor


async def run_task(agent: Prime, **config: str) -> tuple[Any, str]:
    """Start a run whose task ends only when its engine releases it. Return the run, and the attempt's name."""
    await agent.apply(MOCK_DURATION_MS=GATE, **config)
    run = await agent.submit()
    return run, await agent.running(run["id"])


def name_of(agent: Prime, run: Any, number: int = 1) -> str:
    return attempt_name(agent.replica.table, run["id"], "container", number)


def attempts(agent: Prime, run: Any) -> list[Attempt]:
    """The attempts of the run's task, as the table has them now."""
    found = agent.replica.run(run["id"])
    assert found is not None
    return found.instances[0].attempts


def shown(run: Any) -> list[tuple[int, str, str | None]]:
    """(number, state, reason) of each attempt of an ended run's task."""
    return [(one["number"], one["state"], one["reason"]) for one in run["instances"][0]["attempts"]]


async def journaled(agent: Prime, call: Callable[[Journal], Any]) -> Any:
    """Call the agent's journal, in its thread."""
    return await agent.worker._journaled(partial(call, agent.worker.journal))


async def entries(agent: Prime) -> dict[str, JournalEntry]:
    return {entry.name: entry for entry in await journaled(agent, Journal.entries)}


async def cleaned(agent: Prime) -> None:
    """Wait until the clean-up has nothing left to do."""
    while agent.worker.cleanup._waiting or agent.worker.attempts:  # noqa: ASYNC110  nothing tells when the clean-up is done
        await asyncio.sleep(0)


async def taken_up(worker: Worker, name: str) -> None:
    """Wait until the worker has found the attempt again."""
    while name not in worker.attempts or worker.attempts[name].started is None:  # noqa: ASYNC110  as above
        await asyncio.sleep(0)


def records(agent: Prime, run: Any, number: int = 1) -> list[str]:
    found = log_segments.read(agent.logs.directory(run["id"], "container", number))
    return [line.data.decode() for line in found if isinstance(line, LogLine)]


def message_of(run: Any) -> str:
    """The message of the first attempt of an ended run's task."""
    return str(run["instances"][0]["attempts"][0]["message"])


async def accepts_work(agent: Prime) -> None:
    """Check that the worker is still the same and runs a new job."""
    assert not agent.tasks[-1].done()
    await agent.apply("afterwards")
    assert (await agent.ended((await agent.submit("afterwards"))["id"]))["state"] == "success"
