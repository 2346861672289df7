"""What replaces the watchdog in plain mode: each lease goes to the keepers of the attempts (P3)."""

from __future__ import annotations

import asyncio

from agent.leases.interface import FOREVER, Guarded
from agent.util.notify import Notify
from executors.base import Executor
from executors.host import boottime_s
from executors.plain.executor import PlainExecutor
from executors.watchdog_state import Guard, Watched


class Keepers:
    """`Watching`, with the methods of `Watchdog`. It stores nothing, because no task outlives this process for long."""

    ready = True
    guarded_at_start: frozenset[str] = frozenset()

    def __init__(self, executor: Executor | None) -> None:
        """executor: the agent's executor `process`, if it has one."""
        self._executor = executor if isinstance(executor, PlainExecutor) else None
        self._watched = Watched()
        self._never = Notify()

    async def run_forever(self) -> None:
        await asyncio.Event().wait()

    async def guard(self, name: str, guarded: Guarded, *, runs: bool = False) -> str:
        guard = Guard(name, guarded.epoch, guarded.waits, guarded.end)
        if not (why := self._watched.may_guard(guard, boottime_s(), runs=runs)):
            self._watched.guard(guard)
            self._send(guard)
        return why

    async def release(self, name: str) -> None:
        self._watched.release(name)
        if self._executor is not None:
            self._executor.release(name)

    async def renew(self, until_s: float, epoch: int, stop_s: float) -> bool:
        self._watched.renew(until_s, epoch, stop_s)
        self._send(*self._watched.guards.values())
        return True

    async def bind(self, until_s: float) -> bool:
        self._watched.bind(until_s)
        self._send(*self._watched.guards.values())
        return True

    async def fenced(self, name: str) -> bool | None:  # noqa: ARG002  a keeper records that in the attempt's outcome
        return None

    def changed(self) -> asyncio.Future[None]:
        return self._never.next()

    def _send(self, *guards: Guard) -> None:
        if self._executor is not None:
            for guard in guards:
                until_s = FOREVER if guard.waits else self._watched.until(guard.epoch)
                self._executor.lease(guard.name, until_s, self._watched.stop_s)
