"""The table in memory: the rows of `TableImage` and the indexes derived from them.

The rows are the state. The indexes only make the work proportional to what changed, and are rebuilt when rows are
loaded. Only `apply.py` and the modules it calls use the methods that change anything.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Generator, Iterable, Iterator, Sequence
from itertools import chain, islice
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from agent.migrations.later_fields import uncounted_bytes
from agent.runtable.indexes.change_list import ChangeList
from agent.runtable.indexes.concurrency_index import ConcurrencySlots
from agent.runtable.indexes.deadlines import Deadlines
from agent.runtable.indexes.gate_index import Awaiting
from agent.runtable.indexes.job_graph import JobGraph
from agent.runtable.indexes.listing import Listing
from agent.runtable.indexes.memory_index import ReservedMemory
from agent.runtable.indexes.past_index import PastTicks
from agent.runtable.indexes.pool_index import Taken
from agent.runtable.indexes.ready_queue import SchedulingKey, Waiting, need_of
from agent.runtable.indexes.replay_index import Replaying
from agent.runtable.indexes.schedule_index import ScheduleChanges
from agent.runtable.indexes.table_claims import Claims
from agent.runtable.indexes.trigger_index import Triggers
from agent.runtable.rows.access_rows import Access, scope_of
from agent.runtable.rows.agent_rows import Agent
from agent.runtable.rows.base_row import Row
from agent.runtable.rows.catalog_rows import JobResources
from agent.runtable.rows.compaction import Compactor
from agent.runtable.rows.gate_rows import GateKind
from agent.runtable.rows.model import (
    EARLIER_MAX,
    Attempt,
    FinishedRow,
    Instance,
    InstanceState,
    Origin,
    Run,
    Slot,
    TableImage,
    first_image,
    tick_key,
)
from agent.runtable.rows.notification_rows import Endpoint, Event
from agent.runtable.rows.partition_rows import Family, PartitionSet
from agent.runtable.rows.replay_rows import Replay
from agent.runtable.rows.schedule_rows import Schedule, shared
from agent.runtable.rows.state_rows import StoredState
from agent.runtable.rows.tick_rows import TickRecord
from agent.runtable.rows.triggered_rows import Triggered
from agent.runtable.rows.workspace_rows import Workspace
from agent.runtable.snapshot import Image, ImageReader

_encoder: Final = msgspec.msgpack.Encoder()
_run_decoder: Final = msgspec.msgpack.Decoder(Run)

FREED_AT_ONCE: Final = 1000  # rows and keys
GRAPH_STEP: Final = 100  # changed jobs
UNSIZED_MAX: Final = 100  # runs whose encoding is left to the next command that needs it

DERIVED_TICK_ORIGINS: Final = frozenset({Origin.SCHEDULE, Origin.REPLAY, Origin.EXTERNAL})


class Table:
    """The rows and their indexes.

    Attributes:
        ready: instances that can be assigned, oldest first.
        waiting: the same instances, in the order in which the planner serves them.
        assigned: by agent, the instances of which it has open attempts.
        lenders: by agent, those of them that hold no slot.
        wanting: the attempts that have lent their slots and want them back, in the order of their requests.
        asking: by run and name, the instances that are waiting for approval.
        taken: the pool slots that open attempts take.
        memory: by agent, the memory that open attempts have reserved.
        unfinished: the number of runs by `project/namespace`.
        claims: which namespace may claim to write which resource.
        orphans: by executor and engine, the instances whose agent is lost and whose work another agent can adopt.
        listing: the unfinished runs by time of creation and state; `size` updates it.
        concurrency: by job, its active and its held runs.
        awaiting: which gates wait for which runs and ticks.
        past: the ticks whose runs count for later ones.
        changed: by job, a log index after which no run has changed the data of its ticks.
        renamed: by a former key of jobs, the present keys of their tick records.
        unfilled: the keys of the tick records that are not `filled`.
        woken: runs whose gates or past a change of a tick record may have decided. `apply` empties it.
        pipelines: the runs of each pipeline, with finished ones.
        replaying: the replays that can continue, and their unfinished runs.
        job_changes: how many jobs were changed or deleted since the rows were loaded.
        run_changes: the ids of runs and replays that were changed, or have left the table.
        work_changes: the jobs (`project/job`) whose unfinished runs or tick record were changed.
        schedule_changes: which schedules have changed, and the runs that catch up.
        triggers: which triggered jobs have changed, and which jobs each success starts.
        outbox: by endpoint, the notifications that wait for it, oldest first.
    """

    claims: Claims
    job_changes: int
    _graph: JobGraph | None
    _graph_changes: dict[tuple[str, str], None]  # the jobs that have changed since it was derived

    def __init__(self, image: TableImage | None = None) -> None:
        self.rows = image if image is not None else first_image()
        self._compactor = Compactor()
        self.rebuild()

    @classmethod
    def load(cls, chunks: Iterable[bytes]) -> Table:
        """Return the table in a snapshot. Raises msgspec.DecodeError on bytes that `image` cannot have produced."""
        loader = TableLoader()
        for chunk in chunks:
            loader.feed(chunk)
        return loader.finish()

    def image(self) -> Image:
        """Return the current rows for a snapshot. Another thread can iterate its chunks while the table changes.

        Takes milliseconds, whatever the size of the rows.
        """
        return Image(self.rows, self.encoded)

    def dump(self) -> bytes:
        """Return the whole image. The same rows give the same bytes."""
        return b"".join(self.image())

    @property
    def bytes_used(self) -> int:
        """The encoded size of the rows that the limit `bytes_max` counts (P12).

        These are runs, replays, jobs with their resources, schedules and tick records, plugins, projects, secrets,
        tokens and events.
        """
        self.count_sizes()
        return self._bytes_used

    @property
    def encoded(self) -> dict[str, bytes]:
        """The current encoding of rows that are changed in place.

        A snapshot uses these bytes. It shares the other rows, which are replaced and never changed.
        """
        self.count_sizes()
        return self._encoded

    def due_ms(self) -> int | None:
        """Return the earliest deadline, or None if there is none."""
        return self.deadlines.due_ms()

    def instance(self, key: tuple[str, str]) -> Instance:
        """Return an instance that is known to exist, such as one from an index."""
        instance = self.rows.runs[key[0]].instance(key[1])
        assert instance is not None
        return instance

    def need(self, run: Run, instance: Instance) -> SchedulingKey:
        """Return what an instance requires."""
        return need_of(run, instance, self.rows.access)

    def held(self, run: Run, instance: Instance) -> SchedulingKey:
        """Return the part of its need that the last attempt of an instance holds while it is open."""
        need = self.need(run, instance)
        attempt = instance.attempts[-1]
        if attempt.slot is Slot.TAKEN:
            return need
        return SchedulingKey(need.executor, pools=() if attempt.lends_pool else need.pools, step=need.step)

    def busy(self, agent: str) -> int:
        """Return how many slots of an agent are taken."""
        return len(self.assigned.get(agent, ())) - len(self.lenders.get(agent, ()))

    @property
    def graph(self) -> JobGraph:
        """The dependencies of the applied jobs. After a change of many jobs it takes long, unless `graph_steps` ran."""
        return self._update_graph() if self._graph is None or self._graph_changes else self._graph

    @property
    def is_behind(self) -> bool:
        """Whether `size_steps` or `graph_steps` have work."""
        return bool(self._graph_changes) or len(self._unsized) > UNSIZED_MAX

    def size_steps(self) -> Generator[None]:
        """Encode the runs that a large command has changed, one with each step. The table may change in between."""
        while len(self._unsized) > UNSIZED_MAX:
            self._count_size(*self._unsized.popitem())
            yield

    def graph_steps(self) -> Generator[None]:
        """Bring the graph up to date, a few jobs with each step. The table may change between the steps."""
        while self._graph_changes:
            self._update_graph(GRAPH_STEP)
            yield

    def _update_graph(self, at_most: int | None = None) -> JobGraph:
        alone = {name for name, project in self.rows.projects.items() if project.for_tests}
        if self._graph is None:
            self._graph = JobGraph(self.rows.jobs, self.rows.resources, alone, self.claims, self.rows.families)
            self._graph_changes = {}
        else:
            changed = list(islice(self._graph_changes, at_most))
            self._graph = self._graph.updated(changed, alone, self.claims)
            for key in changed:
                del self._graph_changes[key]
        return self._graph

    # The methods below are for `apply`.

    def size(self, key: str, row: object) -> None:
        """Count the encoded size of a row that was added or changed. row None = it was deleted."""
        if isinstance(row, Run):
            self.listing.put(row)
            self._note_change(row)
        self._unsized.pop(key, None)
        self._count_size(key, row)

    def size_later(self, run: Run) -> None:
        """Note a change as `size` does, and encode the run only when its size or bytes are needed.

        A run with a thousand items would else be encoded three times for each. A command that changes thousands of runs
        leaves this half of its work to `size_steps`. `apply` calls `count_sizes` before each command that may read a
        size, so no replica sees another one.
        """
        self.listing.put(run)
        self._note_change(run)
        self._unsized[f"run/{run.id}"] = run

    def _note_change(self, run: Run) -> None:
        self.run_changes.add(run.id)
        self.work_changes.add(path := f"{run.project}/{run.job}")
        if path in self.rows.triggered:
            self.triggers.add(path)

    def count_sizes(self) -> None:
        """Encode the runs that `size_later` has left."""
        while self._unsized:
            self._count_size(*self._unsized.popitem())

    def _count_size(self, key: str, row: object) -> None:
        data = _encoder.encode(row) if row is not None else b""
        size = 0 if row is None else len(data) + len(key) - uncounted_bytes(row, self.rows.level)
        if isinstance(row, Row):
            self._encoded[key] = data
        else:
            self._encoded.pop(key, None)
        self._bytes_used += size - self.sizes.get(key, 0)
        if size:
            self.sizes[key] = size
        else:
            self.sizes.pop(key, None)

    def index_instance(self, run: Run, instance: Instance) -> None:
        """Update the indexes for one instance. Only its last attempt can be open."""
        key = (run.id, instance.plan.name)
        attempt = instance.last
        if attempt is not None:
            self._index_attempt(run, instance, attempt)
        if instance.state is InstanceState.SCHEDULED and instance.open_attempt is None:
            self.ready.setdefault(key)
            self.waiting.add(run, instance)
        elif key in self.ready:
            del self.ready[key]
            self.waiting.remove(run, instance, served=instance.open_attempt is not None)
        if instance.asks:
            self.asking.setdefault(run.id, {})[instance.plan.name] = instance
        elif run.id in self.asking:
            self.asking[run.id].pop(instance.plan.name, None)
            if not self.asking[run.id]:
                del self.asking[run.id]
        self.deadlines.add_instance(run, instance)

    def hand_over(self, run: Run, instance: Instance, agent: Agent) -> None:
        """Give the open attempt of an instance to another agent, whose journal has its own sequence numbers."""
        key = (run.id, instance.plan.name)
        attempt = instance.attempts[-1]
        self._count_held(run, instance, -1)
        self.assigned[attempt.agent].discard(key)
        self.assigned.setdefault(agent.id, set()).add(key)
        attempt.earlier = (*attempt.earlier, attempt.agent)[-EARLIER_MAX:]
        attempt.agent = agent.id
        attempt.epoch = agent.epoch
        attempt.seq = 0
        self._count_held(run, instance, 1)

    def put_slot(self, run: Run, instance: Instance, slot: Slot, *, lends_pool: bool) -> None:
        """Change what the open attempt of an instance holds."""
        self._count_held(run, instance, -1)
        instance.attempts[-1].slot = slot
        instance.attempts[-1].lends_pool = lends_pool
        self._count_held(run, instance, 1)

    def _count_held(self, run: Run, instance: Instance, sign: int) -> None:
        """Add what the last attempt of an instance holds to the indexes (sign 1), or remove it (-1)."""
        key = (run.id, instance.plan.name)
        attempt = instance.attempts[-1]
        self.taken.count(self.held(run, instance), sign)
        if instance.plan.memory_bytes:
            self.memory.count(attempt, sign * instance.plan.memory_bytes)
        if attempt.slot is not Slot.TAKEN:
            lenders = self.lenders.setdefault(attempt.agent, set())
            (lenders.add if sign > 0 else lenders.discard)(key)
            self.wanting.pop(key, None)
        if attempt.slot is Slot.WANTED and sign > 0:
            self.wanting[key] = attempt

    def _index_attempt(self, run: Run, instance: Instance, attempt: Attempt) -> None:
        key = (run.id, instance.plan.name)
        attempts = self.assigned.get(attempt.agent, set())
        if attempt.open and key not in attempts:
            self.assigned.setdefault(attempt.agent, attempts).add(key)
            self._count_held(run, instance, 1)
        elif not attempt.open and key in attempts:
            attempts.discard(key)
            self._count_held(run, instance, -1)
        if attempt.engine:
            orphans = self.orphans.setdefault((instance.plan.executor, attempt.engine), {})
            if instance.state is InstanceState.UNKNOWN:
                orphans[key] = None
            else:
                orphans.pop(key, None)

    def put_workspace(self, run: Run, workspace: Workspace) -> None:
        """Change the workspace of a run, and with it what its waiting instances need."""
        ready = [instance for instance in run.instances if (run.id, instance.plan.name) in self.ready]
        for instance in ready:
            self.waiting.remove(run, instance, served=False)
        run.workspace = workspace
        self.waiting.add_again(run, ready)

    def index_gate(self, run: Run, number: int) -> None:
        """Update the indexes for one gate of a run."""
        self.awaiting.index(run, number)
        self.deadlines.add_gate(run, number)

    def is_test(self, project: str) -> bool:
        """Return whether a project exists and is one for tests."""
        return project in self.rows.projects and self.rows.projects[project].for_tests

    def has_job(self, project: str, namespace: str, name: str) -> bool:
        """Return whether a job is applied in this namespace."""
        job = self.rows.jobs.get(project, {}).get(name)
        return job is not None and job.namespace == namespace

    def open_attempt(self, run_id: str, name: str, number: int) -> Attempt | None:
        """Return an attempt, unless it has been closed."""
        run = self.rows.runs.get(run_id)
        instance = run.instance(name) if run is not None else None
        attempt = instance.open_attempt if instance is not None else None
        return attempt if attempt is not None and attempt.number == number else None

    def add_run(self, run: Run) -> None:
        """Add a run to the table, or update the indexes for its deadline and its place."""
        self.unfinished[scope_of(run.project, run.namespace)] += run.id not in self.rows.runs
        self.rows.runs[run.id] = run
        project = self.rows.projects.get(run.project)
        if project is not None and project.for_tests and run.id not in project.runs:
            project.runs.append(run.id)
            self.size(f"project/{run.project}", project)
        self._index_run(run)

    def _index_run(self, run: Run) -> None:
        self.listing.put(run)
        self.schedule_changes.add_run(run)
        self.concurrency.add(run)
        self.deadlines.add_run(run)
        for number in range(len(run.gates)):
            self.index_gate(run, number)
        self._index_family(run.id, run)
        self.replaying.add_run(run)

    def _index_family(self, run_id: str, row: Run | FinishedRow) -> None:
        self.awaiting.add_run(run_id, row)
        self.past.add(row)
        self._note_data_change((row.project, row.job), row.changed_index)
        if row.pipeline:
            self.pipelines.setdefault(row.pipeline, set()).add(run_id)

    def _note_data_change(self, job: tuple[str, str], index: int) -> None:
        if index > self.changed.get(job, 0):
            self.changed[job] = index

    def _forget_changes(self, project: str, job: str) -> None:
        """Drop a job from `changed` unless a known run or a rewrite still refers to its entry."""
        record = self.rows.records.get(f"{project}/{job}")
        if (project, job) not in self.past.ticks and not (record and record.rewrites):
            self.changed.pop((project, job), None)

    def remove_run(self, run: Run) -> None:
        """Remove a run that has ended from the table."""
        del self.rows.runs[run.id]
        self.unfinished[scope := scope_of(run.project, run.namespace)] -= 1
        if not self.unfinished[scope]:
            del self.unfinished[scope]
        self.listing.remove(run)
        self._note_change(run)
        self.schedule_changes.remove_run(run)
        self.concurrency.remove(run)
        self.awaiting.drop(run)
        self.size(f"run/{run.id}", None)
        self.replaying.remove_run(run)

    def rename_runs(self, runs: Sequence[Run], finished: Sequence[str], job: str) -> None:
        """Give the unfinished and the finished runs of a job another name. Rows and queues keep their order."""
        rows = self.rows
        ended = {run_id: rows.finished[run_id] for run_id in finished}
        for run_id, row in chain[tuple[str, Run | FinishedRow]](((run.id, run) for run in runs), ended.items()):
            self.awaiting.forget_run(run_id, row)
            self.past.ticks.pop((row.project, row.job), None)
            source = row.replay or row.origin
            tick = tick_key(row.project, row.job, row.scheduled_at_ms, source)
            if rows.ticks.get(tick) == run_id:
                rows.ticks[tick_key(row.project, job, row.scheduled_at_ms, source)] = rows.ticks.pop(tick)
        for run_id, row in ended.items():
            rows.finished[run_id] = replace(row, job=job)
            self._index_family(run_id, rows.finished[run_id])
        ready = [(run, each) for run in runs for each in run.instances if (run.id, each.plan.name) in self.ready]
        for run, instance in ready:
            self.waiting.remove(run, instance, served=False)
        for run in runs:
            self.listing.remove(run)
            self.schedule_changes.remove_run(run)
            self.concurrency.remove(run)
            self.replaying.remove_run(run)
            limited = [each for each in run.instances if each.plan.step_limit and each.open_attempt is not None]
            for instance in limited:
                self.taken.count(self.held(run, instance), -1)
            run.job = job
            for instance in limited:
                self.taken.count(self.held(run, instance), 1)
            self._index_run(run)
        for run, instance in sorted(ready, key=lambda pair: pair[1].since_ms):
            self.waiting.add(run, instance)

    def put_replay(self, replay: Replay) -> None:
        """Add or replace a replay."""
        self.rows.replays[replay.id] = replay = self._compactor.replay(replay)
        self._index_replay(replay)

    def _index_replay(self, replay: Replay) -> None:
        self.size(f"replay/{replay.id}", replay)
        self.run_changes.add(replay.id)
        self.replaying.index(replay)

    def forget_replay(self, replay: Replay) -> None:
        """Remove a replay that has ended."""
        del self.rows.replays[replay.id]
        self.size(f"replay/{replay.id}", None)
        self.run_changes.add(replay.id)
        self.replaying.drop(replay)
        for job in replay.plan.jobs:  # a run that was brought back no longer counts as one of a repair
            self.work_changes.add(f"{job.project}/{job.job}")

    def add_finished(self, run_id: str, row: FinishedRow) -> None:
        """Add the small row of a finished run."""
        self.rows.finished[run_id] = row = self._compactor.finished(row)
        self.run_changes.add(run_id)
        self.deadlines.add_finished(run_id, row)
        self._index_family(run_id, row)

    def take_finished(self, run_id: str) -> FinishedRow | None:
        """Remove and return the small row of a run, if it has one. Its tick stays in the indexes."""
        self.rows.spared.pop(run_id, None)
        return self.rows.finished.pop(run_id, None)

    def forget_finished(self, run_id: str) -> list[str]:
        """Remove a small row and its tick. Return the runs for which it may have been the past.

        The tick stays if a later report stands for it (`external_runs.py`).
        """
        row = self.take_finished(run_id)
        assert row is not None
        self.awaiting.forget_run(run_id, row)
        if row.pipeline:
            runs = self.pipelines[row.pipeline]
            runs.discard(run_id)
            if not runs:
                del self.pipelines[row.pipeline]
        tick = tick_key(row.project, row.job, row.scheduled_at_ms, row.replay or row.origin)
        if row.origin in DERIVED_TICK_ORIGINS and self.rows.ticks.get(tick) == run_id:
            del self.rows.ticks[tick]
        self.past.remove(row)
        self._forget_changes(row.project, row.job)
        return self.past.waiters(row)

    def add_event(self, event: Event) -> None:
        """Add a notification, as the last of its endpoint."""
        self.rows.events[event.id] = event
        self.size(f"event/{event.id}", event)
        self._index_event(event)

    def _index_event(self, event: Event) -> None:
        self.outbox.setdefault(event.endpoint, {})[event.id] = None
        self.deadlines.add_event(event)

    def drop_event(self, event_id: str) -> None:
        """Remove a waiting notification. If it was the last of its endpoint, remove the endpoint's row too."""
        event = self.rows.events.pop(event_id)
        self.size(f"event/{event_id}", None)
        waiting = self.outbox[event.endpoint]
        del waiting[event_id]
        if not waiting:
            del self.outbox[event.endpoint]
            self.put_endpoint(event.endpoint, None)

    def put_resources(self, project: str, job: str, row: JobResources | None) -> None:
        """Set what a job reads and writes; None removes the row. Call this for each job that was changed or deleted."""
        resources = self.rows.resources
        if row is not None:
            resources.setdefault(project, {})[job] = row = row.at_level(self.rows.level)
        elif job in resources.get(project, ()):
            del resources[project][job]
            if not resources[project]:
                del resources[project]
        self.size(f"resources/{project}/{job}", row)
        self.schedule_changes.add(f"{project}/{job}")  # a deleted job gets no ticks
        self.job_changes += 1
        self._graph_changes[project, job] = None

    def put_family(self, project: str, name: str, row: Family | None) -> None:
        """Store a family, or delete it with None."""
        path = f"{project}/{name}"
        old = self.rows.families.pop(path, None)
        if row is not None:
            self.rows.families[path] = row = replace(row, index=self.rows.index)
        self.size(f"family/{path}", row)
        self.job_changes += 1
        for one in (name, *(old.former_names if old else ())):
            self._graph_changes[project, one] = None

    def put_partition_set(self, path: str, row: PartitionSet | None) -> None:
        """Store a partition set, or delete it with None."""
        if row is None:
            del self.rows.partition_sets[path]
        else:
            self.rows.partition_sets[path] = row
        self.size(f"partitions/{path}", row)

    def put_access(self, access: Access) -> None:
        """Replace the access file. Another policy changes what instances need, and which jobs count as writers."""
        before, self.rows.access = self.rows.access, access
        if access.namespaces == before.namespaces:
            return
        self._order_ready()
        self.taken = Taken()
        for run_id, name in chain.from_iterable(self.assigned.values()):
            run = self.rows.runs[run_id]
            instance = run.instance(name)
            assert instance is not None
            self.taken.count(self.held(run, instance), 1)
        claims, self.claims = self.claims, Claims(access)
        if claims.writes != self.claims.writes:
            self.job_changes += 1
            self._graph_changes |= {(name, job): None for name, jobs in self.rows.resources.items() for job in jobs}

    def put_schedule(self, key: str, row: Schedule) -> None:
        """Add or replace the schedule of a job."""
        self.rows.schedules[key] = row
        self._index_schedule(key, row)
        self.schedule_changes.add(key)

    def _index_schedule(self, key: str, row: Schedule | None) -> None:
        """Count the size of a schedule, as `size` does, and remember what it follows.

        With the row's own key, 100,000 schedules need less memory.
        """
        size = 0 if row is None else len(_encoder.encode(row)) + len(key) - uncounted_bytes(row, self.rows.level)
        self.schedule_changes.follow(key, "" if row is None or row.terms.of_family else row.terms.after)
        self._bytes_used += size - self._schedule_sizes.pop(key, 0)
        if size:
            self._schedule_sizes[key] = size

    def put_mark(self, key: str, at_ms: int) -> None:
        """Set the mark of a job's schedule."""
        self.rows.high_water[key] = at_ms
        self.schedule_changes.add(key)

    def drop_schedule(self, key: str) -> None:
        """Remove the schedule of a job, if it has one. Its mark stays."""
        if self.rows.schedules.pop(key, None) is not None:
            self._index_schedule(key, None)
            self.schedule_changes.add(key)

    def forget_schedule(self, key: str) -> None:
        """Remove the schedule of a job, its mark and its tick record."""
        self.drop_schedule(key)
        self.put_record(key, None)
        del self.rows.high_water[key]

    def put_triggered(self, path: str, row: Triggered | None) -> None:
        """Store the row of a triggered job. None deletes it, if it exists."""
        old = self.rows.triggered.get(path)
        if row == old:
            return
        if row is None:
            del self.rows.triggered[path]
        else:
            self.rows.triggered[path] = row
        self._index_triggered(path, old, row)

    def _index_triggered(self, path: str, old: Triggered | None, new: Triggered | None) -> None:
        self.triggers.replace(path, old, new)
        self.size(f"triggered/{path}", new)

    def put_state(self, key: str, row: StoredState | None) -> None:
        """Store the state of a job or an asset. None deletes it."""
        if row is None:
            self.rows.states.pop(key, None)
        else:
            self.rows.states[key] = row
        self.size(f"state/{key}", row)

    def put_on_shelf(self, shelf: str, name: str, row: StoredState | None) -> None:
        """Store an extra state row. None deletes it, and a shelf ends with its last row."""
        rows = self.rows.shelves.setdefault(shelf, {})
        if row is None:
            rows.pop(name, None)
        else:
            rows[name] = row
        if not rows:
            del self.rows.shelves[shelf]
        self.size(f"shelf/{shelf}:{name}", row)

    def take_shelf(self, shelf: str) -> dict[str, StoredState]:
        """Delete a shelf, and return its rows."""
        rows = self.rows.shelves.pop(shelf, {})
        for name in rows:
            self.size(f"shelf/{shelf}:{name}", None)
        return rows

    def put_record(self, key: str, row: TickRecord | None) -> None:
        """Set the tick record of a job; None removes it."""
        records = self.rows.records
        self._index_record(key, records.get(key), row)
        self.work_changes.add(key)
        if row is not None:
            records[key] = row
        else:
            records.pop(key, None)
            self._forget_changes(*key.split("/", 1))

    def _index_record(self, key: str, old: TickRecord | None, new: TickRecord | None) -> None:
        self.size(f"record/{key}", new)
        self.unfilled.discard(key)
        if new is not None and not new.filled:
            self.unfilled.add(key)
        project, _, job = key.partition("/")
        if new is not None and new.rewrites:
            self._note_data_change((project, job), new.rewrites[-1].index)
        if old is not None:
            for name in {former.name for former in old.names}:
                self.renamed[f"{project}/{name}"].remove(key)
                if not self.renamed[f"{project}/{name}"]:
                    del self.renamed[f"{project}/{name}"]
        if new is None:
            return
        for former in new.names:
            self.renamed.setdefault(f"{project}/{former.name}", set()).add(key)

    def put_endpoint(self, name: str, row: Endpoint | None) -> None:
        """Set how long an endpoint gets no request; None removes the row."""
        if row is not None:
            self.rows.endpoints[name] = row
        else:
            self.rows.endpoints.pop(name, None)
        self.size(f"endpoint/{name}", row)

    def rebuild(self) -> None:
        """Derive every index from the rows."""
        self.ready: dict[tuple[str, str], None] = {}
        self.waiting = Waiting(self.rows.access)
        self.assigned: dict[str, set[tuple[str, str]]] = {}
        self.lenders: dict[str, set[tuple[str, str]]] = {}
        self.wanting: dict[tuple[str, str], Attempt] = {}
        self.orphans: dict[tuple[str, str], dict[tuple[str, str], None]] = {}
        self.outbox: dict[str, dict[str, None]] = {}
        self.asking: dict[str, dict[str, Instance]] = {}
        self.taken = Taken()
        self.memory = ReservedMemory()
        self.unfinished = Counter(scope_of(run.project, run.namespace) for run in self.rows.runs.values())
        self.claims = Claims(self.rows.access)
        self.listing = Listing()
        self.run_changes = ChangeList()
        self.work_changes = ChangeList()
        self.job_changes = 0
        self.schedule_changes = ScheduleChanges()
        self.triggers = Triggers()
        self.concurrency = ConcurrencySlots()
        self.deadlines = Deadlines(self.rows)
        self.awaiting = Awaiting(self.rows)
        self.past = PastTicks(self.rows, self.awaiting)
        self.changed: dict[tuple[str, str], int] = {}
        self.renamed: dict[str, set[str]] = {}
        self.unfilled: set[str] = set()
        self.woken: list[str] = []
        self.pipelines: dict[str, set[str]] = {}
        self.sizes: dict[str, int] = {}
        self._schedule_sizes: dict[str, int] = {}
        self._encoded: dict[str, bytes] = {}
        self._unsized: dict[str, Run] = {}
        self._bytes_used = 0
        self.replaying = Replaying(self.rows)
        self._graph = None
        self._graph_changes = {}
        rows = self.rows
        for run in rows.runs.values():
            self._index_run(run)
            self.size(f"run/{run.id}", run)
            for instance in run.instances:
                self.index_instance(run, instance)
            self.deadlines.add_slas(run)
        self._order_ready()
        for key in rows.requests:
            self.deadlines.add_request(key)
        for run_id, row in rows.finished.items():
            self.deadlines.add_finished(run_id, row)
            self._index_family(run_id, row)
        self._size_catalog()
        for path, family in rows.families.items():
            self.size(f"family/{path}", family)
        for path, keys in rows.partition_sets.items():
            self.size(f"partitions/{path}", keys)
        for name, deployments in rows.deployments.items():
            self.size(f"deployments/{name}", deployments)
        for replay in rows.replays.values():
            self._index_replay(replay)
        self._rebuild_events()

    def recount(self) -> None:
        """Count all sizes again, as an agent does that loads these rows from a snapshot."""
        self.count_sizes()
        loaded = Table(self.rows)
        self._bytes_used = loaded.bytes_used
        self.sizes = loaded.sizes
        self._schedule_sizes = loaded._schedule_sizes

    def reindex_times(self) -> None:
        """Update the indexes after the times in runs, finished runs, notifications and tokens were set back."""
        rows = self.rows
        self.listing.set_back(rows.time_ms)
        self.deadlines = Deadlines.of(rows)
        for run in rows.runs.values():
            self.size_later(run)
            for number, gate in enumerate(run.gates):
                if gate.plan.kind is GateKind.HTTP:
                    self.awaiting.index(run, number)
        self._order_ready()
        for name, token in rows.tokens.items():
            self.size(f"token/{name}", token)
        self._rebuild_events()

    def _size_catalog(self) -> None:
        rows = self.rows
        for name, project in rows.projects.items():
            self.size(f"project/{name}", project)
            if project.for_tests:
                self.deadlines.add_project(name, project.until_ms)
        for project_name, jobs in rows.jobs.items():
            for name, job in jobs.items():
                self.size(f"job/{project_name}/{name}", job)
        for project_name, resources in rows.resources.items():
            for name, resource in resources.items():
                self.size(f"resources/{project_name}/{name}", resource)
        for project_name, plugins in rows.plugins.items():
            for name, plugin in plugins.items():
                self.size(f"plugin/{project_name}/{name}", plugin)
        for key, secret in rows.secrets.items():
            self.size(f"secret/{key}", secret)
        for key, schedule in rows.schedules.items():
            rows.schedules[key] = schedule = replace(schedule, terms=shared(schedule.terms))
            self._index_schedule(key, schedule)
        for key, triggered in rows.triggered.items():
            self._index_triggered(key, None, triggered)
        for key, record in rows.records.items():
            self._index_record(key, None, record)
        self._size_states()
        for name, token in rows.tokens.items():
            self.size(f"token/{name}", token)

    def _size_states(self) -> None:
        rows = self.rows
        for key, state in rows.states.items():
            self.size(f"state/{key}", state)
        for shelf, states in rows.shelves.items():
            for name, state in states.items():
                self.size(f"shelf/{shelf}:{name}", state)

    def _rebuild_events(self) -> None:
        for event in self.rows.events.values():
            self.size(f"event/{event.id}", event)
            self._index_event(event)
        for event in (*self.rows.given_up.values(), *self.rows.delivered.values()):
            self.size(f"ended/{event.id}", event)
        for name, endpoint in self.rows.endpoints.items():
            self.size(f"endpoint/{name}", endpoint)
        for key, announcement in self.rows.announced.items():
            self.size(f"announced/{key}", announcement)

    def _order_ready(self) -> None:
        """Sort the ready instances by how long they have waited, whatever the order of the rows."""
        found = []
        for run_id, name in self.ready:
            run = self.rows.runs[run_id]
            instance = run.instance(name)
            assert instance is not None
            found.append((instance.since_ms, run_id, name, run, instance))
        found.sort(key=lambda entry: entry[:3])
        self.ready = {(run_id, name): None for _since_ms, run_id, name, _run, _instance in found}
        self.waiting = Waiting(self.rows.access)
        for _since_ms, _run_id, _name, run, instance in found:
            self.waiting.add(run, instance)


def parts_of(table: Table) -> Iterator[None]:
    """Free the rows of a table a few at a time, with each step. Rows that are still referenced stay.

    The caller must keep no reference to the table. Freeing a large table at once would block the interpreter for long.
    """
    rows = table.rows
    by_project: tuple[dict[str, Any], ...] = (*rows.plugins.values(), *rows.jobs.values(), *rows.resources.values())
    fields = (*by_project, rows.projects, rows.secrets, rows.runs, rows.finished, rows.requests, rows.ticks)
    fields = (*fields, rows.high_water, rows.schedules, rows.records, rows.replays, rows.events, rows.delivered)
    left: list[object] = [part for field in fields for row in field.items() for part in row]
    left += table.deadlines.parts()
    left += table.encoded.values()
    del table, rows, fields, by_project
    while left:
        del left[-FREED_AT_ONCE:]
        yield


class TableLoader:
    """Reads a table piece by piece, beside the one in use. For one thread at a time."""

    def __init__(self) -> None:
        """Create an empty reader."""
        self._reader = ImageReader()

    def feed(self, data: bytes) -> None:
        """Read the next bytes of a snapshot. Raises msgspec.DecodeError."""
        self._reader.feed(data)

    def finish(self) -> Table:
        """Return the table with its indexes. Raises msgspec.DecodeError if bytes are missing."""
        table = Table(self._reader.finish())
        _ = table.graph  # derived in this thread
        return table


def pack_run(run: Run) -> bytes:
    """Return the record of a run, as the history stores it and `ClearRun` carries it."""
    return _encoder.encode(run)


def unpack_run(record: bytes) -> Run | None:
    """Return the run in a record, or None if the bytes are not a record."""
    try:
        return _run_decoder.decode(record)
    except msgspec.DecodeError, UnicodeDecodeError, RecursionError:  # a ValidationError is a DecodeError
        return None
