"""Plays a story on a cluster that forgets early. Forgetting may cost detail, but must never hide a missing day."""

from __future__ import annotations

from collections.abc import Iterator
from http import HTTPStatus
from typing import Final

from msgspec.structs import replace

from agent.errors import Refusal
from agent.runtable.apply import Applied
from agent.runtable.notify import notification_delivery
from agent.runtable.rows.model import Reason, Run
from agent.runtable.rows.tick_rows import TickState
from agent.runtable.runs import replays
from agent.runtable.ticks import record_limits
from tests.chaos.mutants import Patch, patched
from tests.days.data import DAY
from tests.days.project import FIRST_MS
from tests.days.search.aged.stories import AgedStory, Bounds
from tests.days.search.play import Player
from tests.days.search.stories import MINUTE, SILENCE, Action, Broken, date_of
from tests.days.search.tasks import exception_of
from tests.days.warehouse.timetables import HOUR

IDENTITY: Final = "changed problem"
RESTORE_TAKES: Final = MINUTE  # until the new agents have registered


class AgedPlayer(Player):
    """One aged story at play. Retention runs whenever the user looks at the problems."""

    def __init__(self, story: AgedStory) -> None:
        super().__init__(story)
        self._bounds = story.bounds
        self._forgotten: set[tuple[str, float]] = set()
        self._ended_ticks: set[tuple[str, int]] = set()
        self._has_lost_runs = False
        self._is_marking = False
        self._logs_since_ms = 0
        self._given_up = 0  # the abandoned notifications that were checked
        cluster = self.simulation.cluster
        cluster.read_output = self._read_log
        cluster.on_commit = self._watch
        limits = cluster.table.rows.limits
        cluster.table.rows.limits = replace(
            limits,
            finished_max=story.bounds.finished or limits.finished_max,
            request_keep_ms=(story.bounds.request_hours or 24) * HOUR,
        )
        self.simulation.notifies_runs = story.bounds.events is not None
        self.simulation.agrees_to_name = self._agrees_to_name

    def play(self) -> None:
        """See `Player`."""
        with patched(list(_patches(self._bounds))):
            super().play()

    def look(self, action: Action) -> None:
        """Delete what has expired, and check all that prime shows."""
        if not self.simulation.is_down:
            self._expire_logs()
            self._expire_history()
        super().look(action)

    def mark(self, action: Action) -> None:
        """See `Player`. A mark splits a range, so the oracle must learn of it before what it makes prime forget."""
        self._is_marking = True
        super().mark(action)
        self._is_marking = False
        self._note_forgotten_ticks()

    def restore(self, _action: Action) -> None:
        """The cluster is idle, and is replaced by one from a snapshot without history that was just saved."""
        simulation = self.simulation
        if simulation.cluster.world.running or not all(host.alive for host in simulation.cluster.workers):
            return
        simulation.note("the cluster is restored from a snapshot without history")
        simulation.record("down", RESTORE_TAKES)
        simulation.cluster.restore()
        self._note_lost_runs()
        simulation.until(simulation.now + RESTORE_TAKES)

    def _agrees_to_name(self, job: str) -> bool:
        """Accept that an email may be sent twice, but only if nothing is known of some of its days."""
        has_forgotten_days = any(name == job for name, _tick in self._forgotten)
        if has_forgotten_days:
            self._alarms.named.add(job)
        return has_forgotten_days

    def _expire_history(self) -> None:
        cluster = self.simulation.cluster
        hours = self._bounds.history_hours
        if hours is not None and (count := cluster.history.prune(cluster.now(), hours * HOUR)):
            self.simulation.note(f"{count} runs expire")
            self._note_lost_runs()

    def _note_lost_runs(self) -> None:
        self._has_lost_runs = True
        self.simulation.record("expired")
        self.simulation.restart_front()

    def _expire_logs(self) -> None:
        """Raise Broken if an agent finds other problems once their logs are gone."""
        simulation = self.simulation
        if self._bounds.log_hours is None:
            return
        index = simulation.cluster.table.rows.index
        before = self._causes()
        self._logs_since_ms = simulation.cluster.now() - self._bounds.log_hours * HOUR
        simulation.restart_front()
        after = self._causes()
        if after != before and simulation.cluster.table.rows.index == index:
            raise Broken(IDENTITY, f"when their logs expire, the problems {before} become {after}")

    def _causes(self) -> dict[str, str]:
        problems = self.simulation.problems()["problems"]
        return {one["id"]: one["exception"] or one["output"] for one in problems}

    async def _read_log(self, run: Run, instance: str, _attempt: int, _stream: str | None) -> str:
        if run.finished_at_ms is not None and run.finished_at_ms < self._logs_since_ms:
            raise Refusal("gone", "the log has expired", HTTPStatus.GONE)
        if any(one.plan.name == instance and one.reason is Reason.EXECUTOR_ERROR for one in run.instances):
            return ""  # its task never started
        return f'Traceback (most recent call last):\n  File "job.py", line 1, in job\n{exception_of(run.job)}\n'

    def _watch(self, applied: Applied) -> None:
        """Follow each change of the run table."""
        for finished in applied.finished:
            self._note_missing_value(finished.run)
            self._note_missing_hash(finished.run)
            self._forgotten.discard((finished.run.job, _tick_of(finished.run)))  # its new result may be forgotten too
        if not self._is_marking:
            self._note_forgotten_ticks()
        rows = self.simulation.cluster.table.rows
        if rows.events_given_up > self._given_up:
            self._check_abandoned(rows.events_given_up - self._given_up)
            self._given_up = rows.events_given_up

    def _note_missing_value(self, run: Run) -> None:
        """Tell the oracle about a run that failed before its task started, because the value it reads has expired."""
        if any(instance.reason is Reason.EXECUTOR_ERROR for instance in run.instances) and self._has_lost_runs:
            simulation = self.simulation
            tick = _tick_of(run)
            simulation.note(f"{run.job} {date_of(int(tick // DAY) - 1)} finds no value")
            simulation.record("found_no_value", run.job, tick)
            self._disturb()
            self._tasks.failed_at = simulation.now

    def _note_missing_hash(self, run: Run) -> None:
        """Tell the oracle about a reload that counts as changed, because its predecessor has left the run table."""
        tick = (run.job, run.scheduled_at_ms)
        kept = self.simulation.cluster.table.awaiting.runs_of(run.project, *tick)
        if tick in self._ended_ticks and set(kept) <= {run.id}:
            self._alarms.changed.add(run.job)
        self._ended_ticks.add(tick)

    def _note_forgotten_ticks(self) -> None:
        """Report each result that prime forgets. The oracle decides from the story alone whether it may."""
        records = self.simulation.cluster.table.rows.records
        for job in self._story.jobs:
            record = records.get(f"shop/{job.name}")
            if record is None or TickState.FORGOTTEN not in record.states.states:
                continue
            for tick in sorted({job.tick_of(day) for day in job.due_days(self.simulation.now)}):
                is_forgotten = record.states.at(round(FIRST_MS + tick * HOUR)) is TickState.FORGOTTEN
                if is_forgotten and (job.name, tick) not in self._forgotten:
                    self._forgotten.add((job.name, tick))
                    self.simulation.record("forgot", job.name, tick, self._bounds.tick_ranges)
                elif not is_forgotten:
                    self._forgotten.discard((job.name, tick))

    def _check_abandoned(self, count: int) -> None:
        """End the story if an alert has left the full queue while a message about a single run stays."""
        cluster = self.simulation.cluster
        rows = cluster.table.rows
        for event in list(rows.given_up.values())[-count:]:
            is_evicted = event.problem is not None and rows.time_ms < event.give_up_ms
            others = (
                one for one in rows.events.values() if one.endpoint == event.endpoint and one.at_ms < rows.time_ms
            )
            if is_evicted and any(one.problem is None for one in others):
                cluster.broke(Broken(SILENCE, "messages about single runs have evicted an alert from the queue"))

    def _check_history(self) -> None:
        super()._check_history()
        self._warehouse.excused |= self._alert_oracle.forgotten


def _tick_of(run: Run) -> float:
    return (run.scheduled_at_ms - FIRST_MS) / HOUR


def _patches(bounds: Bounds) -> Iterator[Patch]:
    if bounds.tick_ranges is not None:
        yield record_limits, "RANGES_MAX", bounds.tick_ranges
        yield record_limits, "TRIMMED_ABOVE", bounds.tick_ranges
    if bounds.older_ranges is not None:
        yield record_limits, "OLDER_MAX", bounds.older_ranges
    if bounds.replays is not None:
        yield replays, "KEPT_MAX", bounds.replays
    if bounds.events is not None:
        yield notification_delivery, "ENDPOINT_EVENTS_MAX", bounds.events
