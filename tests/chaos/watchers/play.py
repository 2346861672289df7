"""One story on the simulated cluster of `tests/days`: its faults, and an operator who looks once a minute."""

from __future__ import annotations

import heapq
import json
import random
import traceback
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from itertools import count
from typing import Any, Final

from agent.errors import Refusal
from agent.runtable.apply import Applied
from agent.runtable.rows.model import Origin
from agent.service.watchers import requests
from prime._contract import VALUES
from tests.chaos.mutants import Patch, patched
from tests.chaos.watchers import kernel, oracle
from tests.chaos.watchers.oracle import Broken, Record, Run
from tests.chaos.watchers.sources import Folder, Messages
from tests.chaos.watchers.stories import MINUTE, Fault, Source, Story, Strike, story_of
from tests.chaos.watchers.work import WatchEngine, Workload
from tests.days.search.simulation import Simulation
from tests.days.warehouse.api import Refused
from tests.days.warehouse.cluster import Host

ERROR: Final = "error"  # the check of an outcome in which prime or the simulation has raised an exception
CALM_S: Final = 3 * MINUTE  # after the last fault, for redeliveries and for files to settle
RECOVERY_S: Final = 25 * MINUTE  # by which everything must be in order again


@dataclass(frozen=True)
class Outcome:
    """The result of a seed. check: the one that has failed, "" = none. counts: for the summary of a search."""

    story: Story
    check: str
    failure: str
    transcript: list[str]
    record: Record
    counts: Counter[str]


def outcome_of(seed: int) -> Outcome:
    """Play and judge a seed. Never raises: whatever goes wrong is the outcome."""
    return judged(Player(story_of(seed)))


def judged(player: Player) -> Outcome:
    """Return the outcome of a player's story."""
    check = failure = ""
    counts: Counter[str] = Counter()
    try:
        player.play()
        counts = player.judge()
    except Broken as broken:
        check, failure = broken.check, str(broken)
    except Exception as error:
        check, failure = ERROR, "".join(traceback.format_exception(error, limit=-6))
    counts.update({"event runs": len(player.record.runs), "faults": len(player.story.strikes)})
    return Outcome(player.story, check, failure, player.transcript, player.record, counts)


class Player:
    """The cluster, the source and the operator of a story."""

    def __init__(self, story: Story) -> None:
        self.story, self.record, self.transcript = story, Record(), list[str]()
        self._rng = random.Random(f"{story.seed} play")
        self._simulation = Simulation(0, None)  # type: ignore[arg-type]
        self._cluster = self._simulation.cluster
        self._source, self._work = self._world()
        for host in self._cluster.workers:
            host.engine = WatchEngine(host, self._work)
        self._cluster.on_commit = self._committed
        self._job, self._numbers = "job", count()
        self._steps: list[tuple[float, int, Callable[[], object]]] = []
        self._disables = self._poisons = 0
        self._drained: Host | None = None
        self._is_clear = False

    def _world(self) -> tuple[Any, Workload]:
        """Return the source, and the attempts that read it."""
        source = (Folder if self.story.source is Source.FOLDER else Messages)(self.record, self._now_s, self._rng)
        return source, Workload(self.story.source, source, self._rng, self._note)

    def _kernel(self) -> list[Patch]:
        """Return what the hosts know about local files."""
        return kernel.without_files()

    def play(self) -> None:
        """Play the story, and then wait until nothing is missing and nothing is reported."""
        story = self.story
        lifetime = [(requests, "LIFETIME_S", story.lifetime_s)] if story.lifetime_s else []
        for at_s in story.arrivals:
            self._cluster.agenda.at(round(1000 * at_s), self._source.arrive)
        for strike in story.strikes:
            self._at(strike.at_s, partial(self._strike, strike))
        self._at(MINUTE, self._look)
        with self._simulation.running(), patched([*lifetime, *self._kernel()]):
            try:
                self._deploy()
                while not self._has_ended():
                    at_s, _order, step = heapq.heappop(self._steps)
                    self._simulation.until(at_s / 3600)
                    step()
            finally:
                for process in self._work.processes.values():
                    process.close()

    def judge(self) -> Counter[str]:
        """Return what the summary counts about a finished story. Raises Broken."""
        oracle.judge(self.story, self.record)
        was_reported = any(is_reported for _at_s, is_reported in self.record.looks)
        return Counter({"seeds with a reported watcher": int(was_reported)})

    def _has_ended(self) -> bool:
        calm_s = self._now_s() - self.story.end_s
        is_done = self._is_clear and not oracle.lost(self.record)
        return calm_s > (CALM_S if is_done else RECOVERY_S)

    def _now_s(self) -> float:
        return self._cluster.agenda.now / 1000

    def _note(self, text: str) -> None:
        self.transcript.append(f"{self._now_s():9.3f}  {text}")

    def _at(self, at_s: float, step: Callable[[], object]) -> None:
        heapq.heappush(self._steps, (at_s, next(self._numbers), step))

    def _committed(self, applied: Applied) -> None:
        """Record when the runs of events are stored, finish and are retried."""
        states = {run.id: "unfinished" for run in self._cluster.table.rows.runs.values() if run.origin is Origin.EVENT}
        finished = (one.run for one in applied.finished if not one.noted)
        states |= {run.id: run.state.value for run in finished if run.origin is Origin.EVENT}
        for run_id, state in states.items():
            changes = self.record.runs.setdefault(run_id, Run([])).changes
            if not changes or changes[-1][1] != state:
                changes.append((self._now_s(), state))

    # -- the operator --------------------------------------------------------------------------------------------------

    def _call(self, operation: str, sent: object = None, **path: str) -> Any:
        """Send a request, and repeat it while there is no leader."""
        while True:
            try:
                return self._simulation.call(operation, sent, **path)
            except Refusal as refusal:
                if refusal.code != "no_leader":
                    raise
                self._simulation.until((self._now_s() + 1) / 3600)

    def _deploy(self) -> None:
        file = {"path": "job.yaml", "yaml": json.dumps(_spec(self.story, self._job, next(self._numbers)))}
        self._call("putProject", {"namespaces": {"n": {}}})
        self._call("applyJobs", {"specs": [file]}, namespace="n")

    def _look(self) -> None:
        """Read `prime problems`. Once their causes are mended, retry failed events and dismiss the poison ones."""
        self._at(self._now_s() + MINUTE, self._look)
        problems = self._simulation.problems()
        is_reported = any(job["watcher_of"] == self._job for job in problems["failing_jobs"])
        self.record.looks.append((self._now_s(), is_reported))
        failed = [event["run"] for event in problems["failed_events"]]
        is_busy = any(run.changes[-1][1] == "unfinished" for run in self.record.runs.values())
        self._is_clear = not (is_reported or failed or is_busy)
        self._note(f"problems: {[job['why'] for job in problems['failing_jobs']]}, {len(failed)} failed events")
        if self._work.broken or self._poisons:
            return
        for run_id in reversed(failed):
            run = self.record.runs[run_id]
            if run.event is not None:
                self._call("retryRun", run=run_id)
            else:
                run.changes.append((self._now_s(), "dismissed"))
                self._call("dismissTicks", {"project": "shop", "runs": [run_id], "reason": "poison"})

    # -- the faults ----------------------------------------------------------------------------------------------------

    def _strike(self, strike: Strike) -> None:
        self._note(f"{strike.fault} ({strike.lasts_s:.0f} s)")
        work, source = self._work, self._source
        once: dict[Fault, Callable[[], object]] = {
            Fault.KILL: work.kill_watcher,
            Fault.KILL_IN_HAND: partial(_add, work, "kills_in_hand", 1),
            Fault.LOST_ANSWER: partial(_add, work, "lost_answers", 1),
            Fault.RESTART: lambda: self._kill(self._watching_host(), min(strike.lasts_s, 12), power=False),
            Fault.POWER_CUT: lambda: self._kill(self._watching_host(), strike.lasts_s, power=True),
            Fault.FAILOVER: lambda: self._kill(self._cluster.leader, 5, power=False),
            Fault.DEPLOY: self._deploy,
            Fault.RENAME: self._rename,
            Fault.REWIND: self._rewind,
        }
        lasting: dict[Fault, Callable[[int], object]] = {
            Fault.DRAIN: self._drain,
            Fault.DISABLE: self._disable,
            Fault.POISON: self._poison,
            Fault.STUCK_TARGET: partial(_add, work, "stuck"),
            Fault.BROKEN_TARGET: partial(_add, work, "broken"),
            Fault.OUTAGE: partial(_add, source, "errors"),
            Fault.HANG: partial(_add, source, "hangs"),
        }
        if strike.fault in once:
            once[strike.fault]()
        else:
            lasting[strike.fault](1)
            self._at(strike.at_s + strike.lasts_s, partial(self._mend, strike.fault, lasting[strike.fault]))

    def _mend(self, fault: Fault, change: Callable[[int], object]) -> None:
        self._note(f"{fault} ends")
        change(-1)

    def _watching_host(self) -> Host:
        return self._work.current[0].host if self._work.current else self._rng.choice(self._cluster.workers)

    def _kill(self, host: Host | None, down_s: float, *, power: bool) -> None:
        """Kill an agent, unless that would leave no majority."""
        if host is not None and all(one.alive for one in self._cluster.workers):
            self._cluster.kill(host, round(1000 * down_s), power=power)

    def _drain(self, change: int) -> None:
        """Drain one agent at a time."""
        if change > 0 and self._drained is None:
            self._drained = self._watching_host()
            self._call("drainAgent", {"on": True}, agent=self._drained.name)
        elif change < 0 and self._drained is not None:
            self._call("drainAgent", {"on": False}, agent=self._drained.name)
            self._drained = None

    def _disable(self, change: int) -> None:
        self._disables += change
        if change > 0 and self._disables == 1:
            self.record.disabled.append((self._now_s(), float("inf")))
            self._call("disableSchedules", {"jobs": [self._job], "reason": "maintenance"})
        elif not self._disables:
            self._call("enableSchedules", {"jobs": [self._job]})
            self.record.disabled[-1] = self.record.disabled[-1][0], self._now_s()

    def _poison(self, change: int) -> None:
        self._poisons += change
        if change > 0:
            self._source.arrive(is_poison=True)
        elif not self._poisons:
            self._source.remove_poison()

    def _rename(self) -> None:
        name = f"job{next(self._numbers)}"
        try:
            self._call("renameJob", {"name": name}, job=self._job)
            self._job = name
        except Refused as refusal:
            has_failures = any(run.changes[-1][1] == "failed" for run in self.record.runs.values())
            if not ((self.story.ordered or has_failures) and refusal.code == "stale"):  # they must succeed first
                raise

    def _rewind(self) -> None:
        version = self._call("showJobState", job=self._job)["version"]
        self._call("setJobState", {"value": {}, "version": version, "reason": "again"}, job=self._job)
        self.record.rewinds.append(self._now_s())


def _add(owner: object, counter: str, change: int) -> None:
    setattr(owner, counter, getattr(owner, counter) + change)


def _spec(story: Story, name: str, version: int) -> dict[str, object]:
    """Return a version of the watched job. A folder's has a shell task, and the others stand for a function."""
    keys: dict[str, object] = {"every": f"{story.every_s:g}s"}
    keys |= {"ordered": True} if story.ordered else {"backlog": story.backlog}
    keys |= {"patience": f"{story.patience_s:g}s"} if story.patience_s else {}
    config = {"EVENT": "{{ toJson .params.event }}", "VERSION": str(version)}
    if story.source is Source.FOLDER:
        trigger = {"files": {"pattern": "/inbox/*.csv", **keys}}
        task = {"name": "shell", "config": config | {"SCRIPT": "true"}}
    else:
        keys |= {"state": {"position": 0}} if story.source is Source.CURSOR else {}
        trigger = {"watch": {"function": f"jobs:{story.source}", **keys}}
        task = {"name": "python", "config": config | {"FILE": "-m jobs", VALUES: "{}"}}
    behavior = {"retry": {"count": 0}} | ({"max_active_runs": 1} if story.serial else {})
    spec = {"version": 3, "name": name, "owner": "me", "env": {"WORK": "events"}, "behavior": behavior}
    return spec | {"trigger": trigger, "task": task}
