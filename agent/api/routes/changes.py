"""The route that tells what has changed, so that clients read again only what they show."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from itertools import islice
from typing import Final

from aiohttp import web

from agent.api.schemas import board_schema as b
from agent.api.server import sse
from agent.api.server.auth import reach
from agent.api.server.routing import Routes, Within, context_of
from agent.replication.replica import Replica
from agent.runtable.table import Table
from agent.service.auth.reach import Reach
from agent.util.ids import REPLAY

PAUSE_S: Final = 1.0  # between two events
RUNS_MAX: Final = 100  # in one event
ALL: Final = ("runs", "jobs", "replays", "agents", "events")
ROUTES: Final = Routes()


@dataclass(frozen=True, slots=True)
class _Mark:
    """How much of the table a client knows."""

    table: Table
    runs: int
    jobs: tuple[int, int]
    agents: tuple[object, ...]
    events: tuple[int, int, int]

    @classmethod
    def of(cls, table: Table, leader: int) -> _Mark:
        rows = table.rows
        agents = tuple((agent.id, agent.epoch, agent.lost, agent.draining) for agent in rows.agents.values())
        events = len(rows.events), len(rows.delivered), rows.events_given_up
        jobs = table.job_changes, table.schedule_changes.count
        return cls(table, table.run_changes.count, jobs, (leader, *agents), events)


async def _own(replica: Replica, runs: dict[str, b.RunChangeView], own: Reach) -> dict[str, b.RunChangeView]:
    """Return the runs within a reach. Only the history has the namespace of a finished run."""
    ids = set[str]()
    ended = dict[str, list[str]]()
    for run_id, view in runs.items():
        run = replica.run(run_id)
        if own.has(view.project, "" if run is None else run.namespace):
            ids.add(run_id)
        elif run is None:
            ended.setdefault(view.project, []).append(run_id)
    for project, run_ids in ended.items():
        if within := own.within(project):
            ids.update(await asyncio.to_thread(replica.history.among, run_ids, within))
    return {run_id: view for run_id, view in runs.items() if run_id in ids}


async def _difference(
    replica: Replica, old: _Mark, new: _Mark, project: str | None, own: Reach
) -> b.ChangeEvent | None:
    """Return what has changed between two marks, None if nothing has."""
    table = new.table
    index = new.table.rows.index
    ids = table.run_changes.since(old.runs) if old.table is table else None
    if ids is None:
        return b.ChangeEvent(index=index, what=list(ALL), runs=[], all_runs=False)
    rows = table.rows
    runs = dict[str, b.RunChangeView]()
    for run_id in dict.fromkeys(run_id for run_id in ids if not run_id.startswith(REPLAY)):
        row = rows.runs.get(run_id) or rows.finished.get(run_id)
        if row is not None and project in (None, row.project):
            runs[run_id] = b.RunChangeView(id=run_id, project=row.project, job=row.job, state=row.state)
    runs = runs if own.everywhere else await _own(replica, runs, own)
    changed = {
        "runs": bool(runs),
        "jobs": old.jobs != new.jobs,
        "replays": any(changed_id.startswith(REPLAY) for changed_id in ids),
        "agents": old.agents != new.agents,
        "events": old.events != new.events,
    }
    if not any(changed.values()):
        return None
    shown = list(islice(runs.values(), RUNS_MAX))
    return b.ChangeEvent(
        index=index, what=[name for name in ALL if changed[name]], runs=shown, all_runs=len(shown) == len(runs)
    )


@ROUTES.read("/api/v1/changes", "followChanges", Within.FILTERED, media="", events=(("change", b.ChangeEvent),))
async def _follow(request: web.Request, parameters: b.ChangesQuery) -> web.StreamResponse:
    """Stream changes as server-sent events, at most one per second."""
    replica = context_of(request).service.context.replica
    last_id = request.headers.get("Last-Event-ID", "")

    async def produce(out: sse.EventStream) -> None:
        known = _Mark.of(replica.table, replica.leader)
        index = replica.applied_index
        missed = last_id.isdecimal() and int(last_id) != index
        first = b.ChangeEvent(index=index, what=list(ALL) if missed else [], runs=[], all_runs=not missed)
        await out.send("change", first, str(index))
        while True:
            changed = asyncio.ensure_future(_either(replica.changed(), replica.leader_changed()))  # before the look
            now = _Mark.of(replica.table, replica.leader)
            try:
                event = await _difference(replica, known, now, parameters.project, reach(request))
                known = now
                if event is None:
                    await out.wait(changed)
                else:
                    await out.send("change", event, str(event.index))
                    await asyncio.sleep(PAUSE_S)
            finally:
                changed.cancel()

    return await sse.stream(request, produce)


async def _either(*futures: asyncio.Future[None]) -> None:
    await asyncio.wait(futures, return_when=asyncio.FIRST_COMPLETED)
