"""What the attempts of a story do: a watcher runs its process, and a task writes down its run and its event."""

from __future__ import annotations

import json
import random
from collections.abc import Callable
from functools import partial

import msgspec

from agent.worker.attempt import Intent
from executors.base import AttemptSpec, Outcome
from prime._contract import CALL, NO_RETRY
from prime._watch import EXIT_CODES, End
from tests.chaos.engine import Work
from tests.chaos.watchers import functions
from tests.chaos.watchers.process import Process
from tests.chaos.watchers.sources import Remote
from tests.chaos.watchers.stories import Source
from tests.days.warehouse.cluster import Host
from tests.days.warehouse.work import TaskEngine


class Workload:
    """The attempts on all hosts, and the faults that they meet.

    Attributes:
        stuck, broken: how many faults of the job's tasks last.
        kills_in_hand, lost_answers: how many of the next events meet such a fault.
        current: the running watcher.
    """

    def __init__(self, kind: Source, source: Remote, rng: random.Random, note: Callable[[str], None]) -> None:
        self._kind, self._source, self._rng, self._note = kind, source, rng, note
        self.stuck = self.broken = self.kills_in_hand = self.lost_answers = 0
        self.current: tuple[WatchEngine, Work] | None = None
        self.processes: dict[str, Process] = {}

    def begin(self, engine: WatchEngine, work: Work, environment: dict[str, str]) -> None:
        """Start an attempt."""
        call = json.loads(environment.get(CALL, "{}"))
        if call.get("function") == "prime._watch_task:watch":
            self._watch(engine, work, call["sources"]["prime_watch"]["value"]["values"])
        elif call.get("function") == "prime._watch_task:reject":
            engine.host.later(0.2, engine.exit, work, NO_RETRY)
        else:
            self._task(engine, work, environment)

    def _task(self, engine: WatchEngine, work: Work, environment: dict[str, str]) -> None:
        event = json.loads(environment["EVENT"])
        run = self._source.record.runs[work.intent.run_id]
        run.event = event.get("id") or f"f{event['size']}"
        run.started_s = run.started_s or self._source.now_s()
        engine.host.later(self._rng.choice((0.1, 1, 4)), self._end_task, engine, work)

    def _end_task(self, engine: WatchEngine, work: Work) -> None:
        if self.stuck and work.outcome is None:
            engine.host.later(5, self._end_task, engine, work)
        else:
            engine.exit(work, 1 if self.broken else 0)

    def _watch(self, engine: WatchEngine, work: Work, values: dict[str, object]) -> None:
        intent = work.intent
        self._note(f"attempt {intent.number} of the watcher's run {intent.run_id[:8]} starts on {engine.host.name}")
        process = Process(engine.host, (intent.run_id, intent.instance, intent.number), self._note)
        process.before_event = partial(self._before_event, engine, work)
        process.exited = partial(self._exited, engine, work)
        process.start(partial(functions.load, self._kind, self._source, process, values))
        self.processes[work.name], self.current = process, (engine, work)

    def _before_event(self, engine: WatchEngine, work: Work) -> bool:
        """Strike an event. A kill comes before its request, around its commit, or before its acknowledgement."""
        if self.kills_in_hand:
            self.kills_in_hand -= 1
            engine.host.later(self._rng.choice((0, 0.003, 0.008, 0.02)), engine.exit, work, 137)
        elif self.lost_answers:
            self.lost_answers -= 1
            return True
        return False

    def _exited(self, engine: WatchEngine, work: Work, end: End) -> None:
        self._note(f"the watcher exits, {end.outcome.value}: {end.message}")
        record = self._source.record
        record.rejected |= {message for message in record.poison if repr(message) in end.message}
        engine.exit(work, EXIT_CODES[end.outcome])

    def kill_watcher(self) -> None:
        """Send SIGKILL to the watcher, if it runs."""
        if self.current is not None:
            engine, work = self.current
            engine.exit(work, 137)

    def ended(self, work: Work) -> None:
        """End the process of an attempt that has exited, or was stopped or killed."""
        if work.name in self.processes:
            self.processes[work.name].is_alive = False
        if self.current is not None and self.current[1] is work:
            self.current = None


class WatchEngine(TaskEngine):
    """The engine of a host."""

    def __init__(self, host: Host, workload: Workload) -> None:
        super().__init__(host, host.cluster.world, host.cluster.tasks, host.engine.disk)
        self.host, self._workload = host, workload

    def _begin(self, spec: AttemptSpec) -> Work:
        intent = msgspec.json.decode(spec.environment["INTENT"], type=Intent)
        work = self.works[spec.name] = Work(spec.name, intent, False, self.host.wall_ms(), False, 0)
        self._begins(work)
        self._workload.begin(self, work, dict(spec.environment))
        return work

    def exit(self, work: Work, code: int) -> None:
        """End an attempt, unless it has ended."""
        self._exits(work, code)

    def _ended(self, work: Work, outcome: Outcome) -> None:
        self._workload.ended(work)
        super(TaskEngine, self)._ended(work, outcome)
