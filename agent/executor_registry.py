"""The executors of this agent: created from entry points, and probed until their engines answer.

An executor exists from the start, even if its engine does not answer. An attempt on an unreachable engine is waited
for, never given up (P3). The table lists only executors that answer and accept this agent, so the others get no
new work.
"""

from __future__ import annotations

import asyncio
import json
import logging
import os
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping
from functools import cache
from importlib.metadata import EntryPoint, entry_points
from typing import Final

from agent.config import task_environment
from agent.config.settings import AgentConfig
from agent.errors import ConfigError
from executors import given
from executors.base import AttemptSpec, Authenticated, Executor
from executors.errors import EngineUnreachable, ExecutorError

log = logging.getLogger(__name__)

GROUP: Final = "prime.executors"
PROBE_S: Final = 10.0


@cache
def known_executors() -> Mapping[str, EntryPoint]:
    """Return the executors by name that were installed at the first call, which an agent makes at its start."""
    return {point.name: point for point in entry_points(group=GROUP)}


def check_kernel(config: AgentConfig) -> None:
    """Raise ConfigError if this kernel cannot run the agent's local tasks."""
    from executors.pidfd import missing_call  # commands on other systems import this file too

    if "process" in config.executors and not config.plain and (missing := missing_call()):
        raise ConfigError(
            f"the process executor needs Linux 5.3 or newer; Linux {os.uname().release} rejects {missing}. Upgrade "
            "the kernel, allow the call in the seccomp filter of the container or service, or remove process from "
            "--executors"
        )


def load_executors(names: Iterable[str], settings: Mapping[str, Mapping[str, str]]) -> dict[str, Executor]:
    """Return the executors with these names, not connected yet. settings: {name: its settings}. Raises ConfigError."""
    installed = known_executors()
    executors: dict[str, Executor] = {}
    for name in names:
        if name not in installed:
            raise ConfigError(f"--executors {name}: unknown executor; expected one of {', '.join(sorted(installed))}")
        try:
            executors[name] = installed[name].load()(settings.get(name, {}))
        except ExecutorError as error:
            raise ConfigError(str(error)) from error
    return executors


def _plain_executors(names: Collection[str], settings: Mapping[str, Mapping[str, str]]) -> dict[str, Executor]:
    """Return executors as `load_executors` does, for an agent without a supervisor and a watchdog."""
    from executors.plain.executor import create

    executors = load_executors([name for name in names if name != "process"], settings)
    for executor in executors.values():
        executor.fenceable = executor.kind == "mock"  # which ends with the agent
    try:
        return {"process": create(settings["process"]), **executors} if "process" in names else executors
    except ExecutorError as error:
        raise ConfigError(str(error)) from error


def executors_of(config: AgentConfig) -> dict[str, Executor]:
    """Return the executors of an agent, not connected yet. Raises ConfigError."""
    executors = (_plain_executors if config.plain else load_executors)(config.executors, executor_settings(config))
    return {**executors, given.NAME: given.GivenExecutor()} if config.tests else executors


def executor_settings(config: AgentConfig) -> dict[str, dict[str, str]]:
    """Return the settings of the built-in executors by name."""
    return {
        "process": {
            "attempts_root": str(config.data_dir / "attempts"),
            "run_as": config.run_as,
            "nice": str(config.task_nice),
            "warm_starts": str(config.warm_starts).lower(),
            "memory_guard": str(config.memory_guard).lower(),
            "python_cache": str(config.python_cache_dir),
            "python_cache_bytes": str(config.python_cache_max_bytes),
            "environment": json.dumps(task_environment.passed(config, os.environ)),
        },
        "docker": {"network": config.docker_network},
        "kubernetes": {
            "context": config.kubernetes_context,
            "namespaces": config.kubernetes_namespace,
            "callback_host": config.kubernetes_callback_host,
            "fetch_image": config.kubernetes_fetch_image,
            "pod_template": config.kubernetes_pod_template,
            "pod_templates": json.dumps(dict(config.kubernetes_pod_templates)),
        },
    }


async def fetch(executor: Executor, spec: AttemptSpec, stop: asyncio.Event) -> None:
    """Fetch what a start needs. Gives up as soon as `stop` is set. Raises as `Executor.fetch`."""
    fetching = asyncio.create_task(executor.fetch(spec))
    stopping = asyncio.create_task(stop.wait())
    try:
        await asyncio.wait({fetching, stopping}, return_when=asyncio.FIRST_COMPLETED)
        if fetching.done():
            await fetching
    finally:
        fetching.cancel()
        stopping.cancel()
        await asyncio.gather(fetching, stopping, return_exceptions=True)


class Engines:
    """The engines of this agent.

    Attributes:
        opened: the executors whose engines have responded once.
        refusing: those of them whose engines refuse this agent now.
        ready: the others of them, as the table lists them.
    """

    def __init__(self, executors: Mapping[str, Executor]) -> None:
        self.executors = executors
        self.opened: frozenset[str] = frozenset()
        self.refusing: frozenset[str] = frozenset()
        self.ready: frozenset[str] = frozenset()
        self._logged: dict[str, str] = {}  # the last logged error of each engine

    async def probe(self) -> bool:
        """Connect the executors that did not answer so far, and check the others. Returns whether `ready` changed."""
        answering = set(self.opened)
        for name, executor in self.executors.items():
            if name in answering:
                continue
            try:
                await executor.open()
            except EngineUnreachable as error:
                if self._logged.get(name) != str(error):
                    log.info("an engine does not answer", extra={"executor": name, "error": str(error)})
                self._logged[name] = str(error)
            else:
                answering.add(name)
        refusing = frozenset([name for name in answering if await self._refuses(name)])
        before = self.ready
        self.opened = frozenset(answering)
        self.refusing = refusing
        self.ready = self.opened - refusing
        return self.ready != before

    async def _refuses(self, name: str) -> bool:
        executor = self.executors[name]
        why = await executor.refusal() if isinstance(executor, Authenticated) else ""
        if why and name not in self.refusing:
            log.warning("an engine refuses this agent and gets no new work", extra={"executor": name, "error": why})
        if not why and name in self.refusing:
            log.info("an engine accepts this agent again", extra={"executor": name})
        return bool(why)

    @property
    def refusal(self) -> str | None:
        """Which engines refuse this agent, without details: anyone may read it. None = none does."""
        if not self.refusing:
            return None
        names = ", ".join(sorted(self.refusing))
        return f"the {names} executor was denied access; check the agent's credentials, permissions and log"

    def withdraw(self, name: str, error: ExecutorError) -> None:
        """Give an executor no work until it is probed again, because it has failed right after it answered."""
        log.warning("an engine cannot be used", extra={"executor": name, "error": str(error)})
        self.opened = self.opened - {name}
        self.ready = self.ready - {name}

    async def watch(self, changed: Callable[[], Awaitable[None]]) -> None:
        """Probe repeatedly, until cancelled."""
        while True:
            await asyncio.sleep(PROBE_S)
            if await self.probe():
                await changed()

    async def close(self) -> None:
        """Disconnect from every engine; running attempts continue."""
        for executor in self.executors.values():
            await executor.close()
