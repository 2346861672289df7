"""The link between an agent's worker and the model's tasks: attempts are rendered by the product, and have no files."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import msgspec

from agent.jobspec.task_outputs import encode_outputs
from agent.runtable.rows.model import Run
from agent.worker.attempt import Intent, LocalAttempt
from agent.worker.results.output_collector import CollectedOutputs
from agent.worker.start.preparation import Preparer
from executors.base import AttemptSpec, Outcome
from prime._dbt_contract import ORDERS
from tests.chaos.endpoints import Response
from tests.chaos.engine import Engine, Site, Work, World
from tests.days.warehouse.model import Wrong
from tests.days.warehouse.shared_files import MemoryDisk
from tests.days.warehouse.specs import COMMAND
from tests.days.warehouse.tasks import Attempt, Tasks


class TaskEngine(Engine):
    """The engine of a host, whose work is that of the model's tasks."""

    def __init__(self, site: Site, world: World, tasks: Tasks, disk: MemoryDisk) -> None:
        super().__init__(site, world)
        self._tasks, self.disk = tasks, disk
        self._folders: dict[str, tuple[Path | None, str]] = {}
        self.attempts: dict[str, Attempt] = {}

    def _begin(self, spec: AttemptSpec) -> Work:
        intent = msgspec.json.decode(spec.environment["INTENT"], type=Intent)
        attempt = self.attempts[spec.name] = self._tasks.begin(spec.environment)
        work = self.works[spec.name] = Work(spec.name, intent, False, self.site.wall_ms(), False, attempt.exit_code)
        self._folders[spec.name] = spec.workspace, intent.instance
        self._begins(work)
        self.site.later(attempt.takes_ms / 1000, self._ends_by_itself, work)
        return work

    def _ended(self, work: Work, outcome: Outcome) -> None:
        if work.outcome is None:
            self.attempts[work.name].ended(outcome.exit_code)
            if outcome.exit_code == 0:
                self.disk.write(*self._folders[work.name])
        super()._ended(work, outcome)


class Rendering(Preparer):
    """The product's preparer without its directories."""

    engine: TaskEngine
    broke: Callable[[BaseException], None]

    async def prepare_attempt(
        self, attempt: LocalAttempt, run: Run, sealed: Any, outputs: Mapping[str, Any], inputs: Any = None
    ) -> tuple[AttemptSpec, str]:
        """See Preparer."""
        _masked, compiled = self._compile(attempt, run, sealed, outputs)
        if isinstance(compiled, Exception):
            raise compiled
        spec = self._spec(attempt, run, self._renderer.bundle(run.bundle), compiled)
        intent = Intent(run.id, attempt.instance, attempt.number, attempt.epoch, attempt.executor, "", "")
        environment: Any = spec.environment
        environment["INTENT"] = msgspec.json.encode(intent).decode()
        for variable, name in (("INPUTS", ".inputs.json"), ("ORDERS", ORDERS)):
            if inputs is not None and name in inputs.files:
                environment[variable] = inputs.files[name].decode()
        if attempt.instance == COMMAND:  # which has a script, and no config
            environment["WORK"] = environment["SCRIPT"]
        try:
            self.engine.disk.check(run, attempt.instance, spec.workspace, environment["WORK"].split()[0])
        except Wrong as wrong:  # the worker would take it for an error of its own
            self.broke(wrong)
        return spec, ""

    async def collect_outputs(self, attempt: LocalAttempt, run: Run, current: Any, outputs: Any) -> CollectedOutputs:
        """See Preparer."""
        attempt.scrubbed = True
        known = self.engine.attempts.get(attempt.name)
        if known is None:
            return CollectedOutputs()
        return CollectedOutputs(encode_outputs(known.outputs) if known.outputs else None, error=known.error)

    async def data_report(self, attempt: LocalAttempt) -> bytes:
        """See Preparer."""
        known = self.engine.attempts.get(attempt.name)
        return b"" if known is None else known.data_report

    async def add_to_log(self, attempt: LocalAttempt, line: str) -> None:
        """See Preparer."""
        if (known := self.engine.attempts.get(attempt.name)) is not None:
            known.log.append(line)


class Doors:
    """The addresses of HTTP dependencies, in place of `agent.outbound_http`."""

    def __init__(self, tasks: Tasks) -> None:
        self._tasks = tasks

    @asynccontextmanager
    async def session(self, _connections: int, _proxy: object) -> AsyncIterator[Doors]:
        """See `agent.outbound_http.session`."""
        yield self

    @asynccontextmanager
    async def request(self, _method: str, _url: object, *, headers: object, params: Any) -> AsyncIterator[Response]:
        """See `agent.outbound_http.Client`."""
        yield Response(200 if self._tasks.door(**dict(params)) else 404)
