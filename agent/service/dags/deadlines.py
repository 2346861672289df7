"""The leader's loop that starts a `DAG--deadline` run for each missed deadline (docs/design/dags.md#deadlines)."""

from __future__ import annotations

import asyncio
import hashlib
import logging
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from agent.errors import Refusal
from agent.leader.schedules.scheduler import RETRY_MS_MAX, WAIT_MAX_S, wait_for
from agent.runtable.indexes.change_list import Follower
from agent.runtable.rows.audit import Action
from agent.runtable.rows.model import RUN_SUCCESSFUL, Origin
from agent.runtable.table import Table
from agent.service.auth.caller import Caller
from agent.service.context import Context, RunRequest
from agent.service.dags import identities
from agent.service.dags.dag_runs import LISTED_MAX, DagRuns
from agent.service.dags.dags import Dag, Dags
from agent.service.queries import Queries
from agent.service.submit.runs import Runs
from agent.store.errors import BlobError
from agent.store.history.history import RunFilter
from agent.store.history.summaries import RunSummary
from agent.util.pacing import in_slices
from agent.util.recent import Recent
from agent.util.timestamps import milliseconds, moment
from prime._dag_contract import DEADLINE_DAYS_MAX, MISSED, QUEUED_AT, deadline_job
from prime._dag_runs import ON_ASSETS, Identity

log: Final = logging.getLogger(__name__)

DAY_MS: Final = 86_400_000
KEEP_MS: Final = (DEADLINE_DAYS_MAX + 3) * DAY_MS  # of a request key; older runs are ignored, so none counts twice
LOOKBACK_MS: Final = DAY_MS  # a new leader looks at the runs that have finished within this time
OVERLAP_MS: Final = 60_000  # between the periods that two consecutive looks at a DAG cover
PAUSE_S: Final = 1.0  # between two passes
CACHED_MAX: Final = 20_000  # runs (P12)
CALLER: Final = Caller(principal="deadline", name="deadline")
_CHANGES: Final = (Action.CLEAR, Action.RETRY, Action.MARK)


class Deadline(NamedTuple):
    """One deadline of one run. run_id: Airflow's, which a repair keeps. position: among the DAG's deadlines."""

    run_id: str
    position: int
    at_ms: int


def deadlines_of(dag: Dag, run: RunSummary, identity: Identity) -> Iterator[Deadline]:
    """Yield the deadlines of a run."""
    logical_date = None if identity.run_type in ON_ASSETS else identity.dates.logical_date
    for terms in dag.deadlines:
        if terms["reference"] == QUEUED_AT:
            start_ms = run.created_at_ms
        elif logical_date is not None:
            start_ms = milliseconds(logical_date)
        else:
            continue
        at_ms = start_ms + round(terms["interval_s"] * 1000)
        if run.origin == Origin.REPLAY and at_ms <= run.created_at_ms:  # a backfill or repair is late by nature
            continue
        yield Deadline(identity.run_id, terms["position"], at_ms)


@dataclass(slots=True)
class _Progress:
    """What one leader remembers, by `project/job`. It may be lost without harm."""

    changes: Follower = field(default_factory=Follower)
    next_look_ms: dict[str, int] = field(default_factory=dict)
    looked_ms: dict[str, int] = field(default_factory=dict)


class Deadlines:
    """The deadlines of all DAGs."""

    def __init__(self, context: Context, dags: Dags, dag_runs: DagRuns, queries: Queries, runs: Runs) -> None:
        self._context = context
        self._dags = dags
        self._dag_runs = dag_runs
        self._queries = queries
        self._runs = runs
        self._identities = Recent[str, Identity](CACHED_MAX)
        self._watched: frozenset[str] = frozenset()
        self._watched_at: tuple[Table, int] | None = None

    async def run_forever(self) -> None:
        """Start the runs for missed deadlines while this agent leads. Ends when cancelled."""
        replica = self._context.replica
        progress = _Progress()

        def has_work() -> bool:
            return replica.leads and bool(self._watched)

        while True:
            changed = replica.changed_if(has_work)
            if not (replica.leads_in_time and self._read_watched()):
                progress = _Progress()
                await asyncio.shield(changed)
                continue
            await self._step(progress)
            await asyncio.sleep(PAUSE_S)
            now_ms = self._context.now_ms()
            waits_s = [(at_ms - now_ms) / 1000 for at_ms in progress.next_look_ms.values()]
            await wait_for(changed, min([WAIT_MAX_S, *waits_s]))

    def _read_watched(self) -> frozenset[str]:
        """Return the DAGs that have a job for their deadlines."""
        table = self._context.replica.table
        if self._watched_at != (table, table.job_changes):
            self._watched_at = (table, table.job_changes)
            self._watched = frozenset(key for key in table.rows.dags if _has_deadline_job(table, key))
        return self._watched

    async def _step(self, progress: _Progress) -> None:
        """Look at each DAG whose runs have changed, or whose next deadline has come."""
        now_ms = self._context.now_ms()
        changed = progress.changes.take(self._context.replica.table.work_changes)
        due = {key for key, at_ms in progress.next_look_ms.items() if at_ms <= now_ms}
        for key in due:
            del progress.next_look_ms[key]
        for key in sorted(self._watched if changed is None else self._watched & (changed | due)):
            since_ms = progress.looked_ms.get(key, now_ms - LOOKBACK_MS) - OVERLAP_MS
            try:
                next_ms = await self._look(key, since_ms, now_ms)
                progress.looked_ms[key] = now_ms
            except (Refusal, BlobError, TimeoutError) as error:
                log.warning("a DAG's deadlines cannot be checked", extra={"job": key, "error": str(error)})
                next_ms = now_ms + RETRY_MS_MAX
            if next_ms is not None:
                progress.next_look_ms[key] = next_ms

    async def _look(self, key: str, since_ms: int, now_ms: int) -> int | None:
        """Handle a DAG's unfinished runs, and those that have finished since a time. Return the next deadline."""
        project, _, name = key.partition("/")
        dag = await self._dags.get(project, name)
        like = RunFilter(project=project, job=name, since_ms=now_ms - KEEP_MS, ended_since_ms=since_ms)
        ahead = []
        async for summary in in_slices(await self._queries.summaries(like, LISTED_MAX)):
            for deadline in await self._deadlines(dag, summary):
                if summary.finished_at_ms is None and deadline.at_ms > now_ms:
                    ahead.append(deadline.at_ms)
                elif not _is_met(summary, deadline):  # a failed run's job waits for the deadline itself
                    await self._start(dag, summary.run_id, deadline)
        return min(ahead, default=None)

    async def _deadlines(self, dag: Dag, summary: RunSummary) -> list[Deadline]:
        """Return the deadlines of a run. It has none if its DAG had none when it was created."""
        if (identity := self._identities.get(summary.run_id)) is None:
            run = await self._queries.run_or_none(summary.run_id)
            if run is None or not run.bundle:  # retention has just deleted it, or another scheduler ran it
                return []
            inputs = await self._dag_runs.of_bundle(run)
            if inputs.bundle is None or not inputs.has_deadlines:
                return []
            identity = self._identities.put(summary.run_id, identities.of_run(inputs.bundle, dag.major, run))
        return list(deadlines_of(dag, summary, identity))

    async def _start(self, dag: Dag, run_id: str, deadline: Deadline) -> None:
        """Start the run for a deadline, unless it has had one (P2), or was met before an operator changed the run."""
        digest = hashlib.sha256(deadline.run_id.encode()).hexdigest()[:32]
        key = f"deadline:{dag.project}/{dag.name}/{digest}/{deadline.position}"
        if key in self._context.replica.table.rows.requests:
            return
        run = await self._queries.run_or_none(run_id)
        if run is None or any(one.at_ms > deadline.at_ms and one.parse().action in _CHANGES for one in run.audit):
            return
        missed = {"run_id": deadline.run_id, "position": deadline.position, "at": moment(deadline.at_ms).isoformat()}
        request = RunRequest(
            origin=Origin.EVENT,
            params={MISSED: missed},
            shared_key=(key, KEEP_MS),
            body_hash=digest,
            why=f"deadline {deadline.position + 1} of {deadline.run_id}",
        )
        await self._runs.submit(dag.project, deadline_job(dag.name), request, CALLER)


def _has_deadline_job(table: Table, key: str) -> bool:
    project, _, name = key.partition("/")
    return deadline_job(name) in table.rows.jobs.get(project, ()) and not table.is_test(project)


def _is_met(summary: RunSummary, deadline: Deadline) -> bool:
    is_in_time = summary.finished_at_ms is not None and summary.finished_at_ms <= deadline.at_ms
    return is_in_time and summary.state in RUN_SUCCESSFUL
