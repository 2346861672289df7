"""The use cases that load a DAG's asset state and events from Airflow (docs/design/capture.md, "Assets")."""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import Collection, Iterable, Mapping
from dataclasses import replace
from datetime import datetime
from typing import Annotated, Any, Final, Literal

import msgspec

from agent.errors import Refusal
from agent.jobspec import state
from agent.project.airflow.capture.events import CapturedConsumer, CapturedHistory
from agent.runtable import commands as c
from agent.runtable.handlers.states import rows_of
from agent.runtable.rows.model import RunState
from agent.runtable.rows.state_rows import NO_ROW, ROW_BYTES_MAX, RowChange, Shelf, StoredState
from agent.service.actions.run_actions import RunActions
from agent.service.auth.caller import Caller
from agent.service.auth.reach import UNLIMITED
from agent.service.context import Context, RunRequest, SuppressRefusal, refuse_large
from agent.service.dags import imported_assets
from agent.service.dags.dag_runs import EXISTS, DagRun, DagRuns
from agent.service.dags.dags import Dag, Dags
from agent.service.dags.imported_assets import Events
from agent.service.jobs.catalog import Catalog
from agent.service.jobs.dag_descriptions import decoded_description
from agent.service.queries import Queries
from agent.service.schedules.captured_status import before_takeover, handed_back_ms
from agent.service.submit.runs import Runs
from agent.util.text import listed
from agent.util.timestamps import milliseconds
from prime._dag_assets import PENDING, QUEUED, PendingSet, newest_that_fit
from prime._dag_contract import ALIAS, DAG_FILE, DagDescription, TaskDescription, partitions_job

TRIES_MAX: Final = 20  # of an import that tasks overtake
STARTED_MAX: Final = 2000  # the runs of one DAG that imports remember having started (P12)
_EVENTS: Final = "asset_events"  # the param of a DAG that is scheduled on assets
_MISSING: Final = StoredState(NO_ROW)

Schedule = Literal["assets", "partitions", "other"]
Kind = Literal["state", "history", "set", "partition", "run"]
Result = Literal["imported", "unchanged", "removed", "kept"]


class DagAssetsView(msgspec.Struct, frozen=True, kw_only=True):
    """What a DAG can take over from Airflow.

    - `states`: the names of the assets whose state its tasks and watchers can use.
    - `histories`: the URIs and aliases whose past events its tasks can read.
    - `schedule`: whether it is scheduled on `assets`, on their `partitions`, or on neither.
    - `awaited`: the URIs and aliases in that schedule. Empty if no applied job can update any of them.
    - `outlets`: the URIs and aliases that its tasks and watchers declare as outlets.
    """

    states: list[str]
    histories: list[str]
    schedule: Schedule
    awaited: list[str]
    outlets: list[str]


class AssetImportBody(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """What Airflow had for a DAG. Each part replaces that of an earlier import, unless prime has changed it since.

    - `states`: by asset name. An empty one removes an imported state. Until the DAG is taken over, they also replace
      what its runs have written.
    - `histories`: by URI or alias. They are merged with prime's own events.
    - `consumer`: the events that wait for the DAG; null = leave them as they are.
    - `paused`: Airflow will not run these events, so prime creates the runs for the complete sets.
    """

    captured_at: Annotated[datetime, msgspec.Meta(tz=True)]
    states: dict[str, dict[str, Any]] = {}
    histories: dict[str, CapturedHistory] = {}
    consumer: CapturedConsumer | None = None
    paused: bool = False


class ImportOutcomeView(msgspec.Struct, frozen=True):
    """The result for one part of an import. `kept`: prime has its own value, so Airflow's was not imported.

    A `run` is `removed` if it was cancelled, because its events no longer wait in Airflow. It is `kept` if they do,
    but it had been cancelled before. Its name is then its ID in prime, with which it can be retried.

    - `name`: of the asset, its URI, the URIs in the incomplete set, the partition key, or Airflow's run ID.
    """

    kind: Kind
    name: str
    result: Result


class _Receipt(msgspec.Struct, frozen=True):
    """The rows that imports have written for one subject, with the digests of their values."""

    captured_at: datetime
    digests: dict[str, str] = {}


class AssetImports:
    """The use cases. They raise Refusal."""

    def __init__(
        self,
        context: Context,
        catalog: Catalog,
        dags: Dags,
        dag_runs: DagRuns,
        runs: Runs,
        actions: RunActions,
        queries: Queries,
    ) -> None:
        self._context = context
        self._catalog = catalog
        self._dags = dags
        self._dag_runs = dag_runs
        self._runs = runs
        self._actions = actions
        self._queries = queries

    async def uses(self, project: str, name: str) -> DagAssetsView:
        """Return what a DAG can take over."""
        dag = await self._dag(project, name)
        descriptions = await self._descriptions(dag)
        tasks = [task for one in descriptions for task in one["tasks"].values()]
        return DagAssetsView(
            states=sorted(_states_in(descriptions)),
            histories=sorted({inlet for task in tasks for inlet in task["inlets"]}),
            schedule=_schedule_of(dag),
            awaited=await self._awaited(dag, descriptions),
            outlets=sorted({outlet for task in tasks for outlet in _outlets_of(task)}),
        )

    async def _awaited(self, dag: Dag, descriptions: list[DagDescription]) -> list[str]:
        """Return the names in a DAG's schedule, which only its producers store. descriptions: with its publishers'."""
        if _schedule_of(dag) == "other":
            return []
        names = {name for one in descriptions for name in one["consumers"].get(dag.id, {}).get("assets", ())}
        for producer in await self._dags.all(dag.project, UNLIMITED):
            if producer.row.namespace == dag.row.namespace:
                names.update(producer.consumers.get(dag.id, ()))
        return sorted(names)

    async def _dag(self, project: str, name: str) -> Dag:
        if (dag := await self._dags.find(project, name)) is None:
            raise Refusal("not_a_dag", f"the job {name} is not an Airflow DAG, so it has no assets to import", 422)
        return dag

    async def _descriptions(self, dag: Dag) -> list[DagDescription]:
        """Return the descriptions of a DAG and its publishers."""
        jobs = [job for job in (dag.name, *dag.publishers) if job in self._catalog.table.rows.jobs[dag.project]]
        return [one for job in jobs if (one := await self._description(dag.project, job))]

    async def _description(self, project: str, name: str) -> DagDescription | None:
        """Return the description of a DAG, or of a publisher, which has one although it is no DAG."""
        blob = await self._catalog.job_blob(self._catalog.job(project, name))
        if DAG_FILE not in blob.assets:
            return None
        return await asyncio.to_thread(decoded_description, await self._context.load(blob.assets[DAG_FILE]))

    async def load(self, project: str, name: str, sent: AssetImportBody, caller: Caller) -> list[ImportOutcomeView]:
        """Import what Airflow had for a DAG. Every step can be repeated, so a failed import can be too."""
        context = self._context
        _check(sent, name, await self.uses(project, name))
        dag = await self._dag(project, name)
        owner = partitions_job(dag.id) if dag.partitioned == "assets" else name
        cancelled: list[ImportOutcomeView] = []
        for _try in range(TRIES_MAX):
            runs = [] if sent.consumer is None else (await self._dag_runs.listed(dag, UNLIMITED))[0]
            shelves = self._shelves(dag, owner)
            plan = _Plan(dag, sent, shelves, runs, await self._states_of_airflow(dag, sent, shelves[None]))
            await asyncio.to_thread(plan.make)
            what = f"import the assets of {project}/{name} from Airflow"
            changes = tuple(plan.changes)
            command = c.PutStateRows(
                context.now_ms(), project, dag.row.namespace, owner, changes, caller.by(context.agent), what
            )
            refuse_large(command, "let Airflow complete some partitions first")
            cancelled += await self._cancel(plan.obsolete_runs, caller)
            for run_id, update in plan.runs.items():
                await self._start(dag, run_id, update, caller)
            with SuppressRefusal("state_moved"):
                if changes:
                    await context.propose(command)
                cancelled += await self._cancel(plan.obsolete_partition_runs, caller)
                if sent.paused and plan.partitions_digest:
                    await self._match_partitions(dag, plan.partitions_digest, caller)
                return [*plan.outcomes, *cancelled]
        raise Refusal("overloaded", "running tasks keep changing these assets; try again", 429, retry_after_s=1)

    async def _states_of_airflow(self, dag: Dag, sent: AssetImportBody, stored: Mapping[str, StoredState]) -> set[str]:
        """Return the sent states that replace whatever prime has, because only trial runs can have written that."""
        if not sent.states or not self._is_airflows(dag, sent.captured_at):
            return set()
        dags = await self._dags.all(dag.project, UNLIMITED)
        neighbours = [one for one in dags if one.row.namespace == dag.row.namespace]
        taken_over = [one for one in neighbours if not self._is_airflows(one, sent.captured_at)]
        on_trial = {one.name for one in neighbours} - {one.name for one in taken_over}
        shared = _states_in([each for one in taken_over for each in await self._descriptions(one)])
        found = sent.states.keys() - shared
        for name in sent.states.keys() & shared:
            run_id = stored.get(name, _MISSING).run
            writer = await self._queries.run_or_none(run_id) if run_id else None
            if writer is not None and writer.job in on_trial:
                found.add(name)
        return found

    def _is_airflows(self, dag: Dag, captured_at: datetime) -> bool:
        """Return whether a DAG is not taken over. If it was handed back, an earlier capture lacks prime's work."""
        off = before_takeover(self._catalog.table, dag.project, dag.name)
        return off is not None and (handed_back_ms(off) or 0) <= milliseconds(captured_at)

    def _shelves(self, dag: Dag, owner: str) -> dict[Shelf | None, dict[str, StoredState]]:
        table = self._context.replica.table
        return {shelf: dict(rows_of(table, dag.project, dag.row.namespace, owner, shelf)) for shelf in (None, *Shelf)}

    async def _start(self, dag: Dag, run_id: str, update: Mapping[str, Any], caller: Caller) -> None:
        """Create the run for a complete set. As with a task's request, it waits while the DAG is paused."""
        kept = newest_that_fit(update["events"])
        params = {"run_id": run_id, _EVENTS: {"events": kept, "omitted": len(update["events"]) - len(kept)}}
        if update["interval"]:
            params["data_interval"] = "/".join(update["interval"])
        request = RunRequest(params=params, body_hash=run_id, why="Airflow had queued its events", pausable=True)
        with SuppressRefusal(EXISTS):
            await self._dag_runs.start(dag, run_id, request, caller)

    async def _cancel(self, waiting: list[DagRun], caller: Caller) -> list[ImportOutcomeView]:
        for run in waiting:
            with SuppressRefusal("run_final"):
                await self._actions.cancel(run.summary.run_id, replace(caller, why="Airflow no longer has its events"))
        return [ImportOutcomeView("run", run.identity.run_id, "removed") for run in waiting]

    async def _match_partitions(self, dag: Dag, digest: str, caller: Caller) -> None:
        """Run `DAG--partitions` without events, because only Airflow's mappers can tell which sets are complete."""
        job = partitions_job(dag.id)
        key = f"import:{dag.project}/{job}/{digest}", self._context.replica.table.rows.limits.request_keep_ms
        request = RunRequest(body_hash=digest, shared_key=key, why="partitions were imported from Airflow")
        await self._runs.submit(dag.project, job, request, caller)


def _states_in(descriptions: Iterable[DagDescription]) -> set[str]:
    """Return the names of the assets whose state the tasks of some DAGs can use."""
    return {asset["name"] for one in descriptions for task in one["tasks"].values() for asset in task["assets"]}


def _outlets_of(task: TaskDescription) -> list[str]:
    return [*task["outlets"], *(ALIAS + name for name in task["aliases"])]


def _schedule_of(dag: Dag) -> Schedule:
    if dag.partitioned == "assets":
        return "partitions"
    return "assets" if _EVENTS in dag.params else "other"


def _check(sent: AssetImportBody, job: str, uses: DagAssetsView) -> None:
    """Raise Refusal("invalid") for a part that a DAG cannot use."""
    for part, names, known in (("states", sent.states, uses.states), ("histories", sent.histories, uses.histories)):
        if unused := sorted(names.keys() - set(known)):
            raise Refusal("invalid", f"{part}: the DAG {job} does not use {listed(unused)}; omit them", 422)
    for name, value in sent.states.items():
        try:
            state.changed(value, value)
        except ValueError as error:
            raise Refusal("invalid", f"states: {name}: {error}", 422) from error
    if sent.consumer and sent.consumer.queued and uses.schedule != "assets":
        raise Refusal("invalid", f"consumer.queued: the DAG {job} is not scheduled on whole assets; omit them", 422)
    if sent.consumer and sent.consumer.partitions and uses.schedule != "partitions":
        raise Refusal("invalid", f"consumer.partitions: the DAG {job} is not scheduled on partitions; omit them", 422)


class _Plan:
    """What one import changes, given the rows and the runs that its DAG has now.

    Attributes:
        runs: the update for each run to create, by Airflow's run ID.
        obsolete_runs: the waiting runs that earlier imports created for events which no longer wait in Airflow.
        obsolete_partition_runs: the same for partitions. They are cancelled only after the changes are stored,
            because the repeat of an interrupted import needs them to tell which sets it may replace.
        partitions_digest: identifies the captured partitions; "" = there are none.
    """

    def __init__(
        self,
        dag: Dag,
        sent: AssetImportBody,
        shelves: Mapping[Shelf | None, Mapping[str, StoredState]],
        runs: list[DagRun],
        states_of_airflow: Collection[str],
    ) -> None:
        self._dag = dag
        self._sent = sent
        self._shelves = shelves
        self._states_of_airflow = states_of_airflow
        self._waiting = [run for run in runs if run.summary.state == RunState.QUEUED]
        self._cancelled = [run for run in runs if run.summary.state == RunState.CANCELLED]
        self.changes: list[RowChange] = []
        self.outcomes: list[ImportOutcomeView] = []
        self.runs: dict[str, dict[str, Any]] = {}
        self.obsolete_runs: list[DagRun] = []
        self.obsolete_partition_runs: list[DagRun] = []
        self.partitions_digest = ""

    def make(self) -> None:
        """Fill in the attributes. Raises Refusal."""
        sent = self._sent
        for name, value in sent.states.items():
            wanted = {name: state.encoded(value)} if value else {}
            is_airflows = name in self._states_of_airflow
            results = self._overwrite(name, wanted) if is_airflows else self._replace(f"state:{name}", None, wanted)
            self.outcomes += (ImportOutcomeView("state", name, result) for result in results.values())
        for name, history in sent.histories.items():
            own = msgspec.json.decode(self._row(Shelf.EVENTS, name).value)
            merged = imported_assets.merged_history(own, history)
            if merged != own:
                self._put(Shelf.EVENTS, name, msgspec.json.encode(merged))
            self.outcomes.append(ImportOutcomeView("history", name, "unchanged" if merged == own else "imported"))
        if sent.consumer is not None and self._dag.partitioned == "assets":
            self._partitions(sent.consumer)
        elif sent.consumer is not None:
            self._queue(sent.consumer)

    def _partitions(self, consumer: CapturedConsumer) -> None:
        sets = {PENDING + key: imported_assets.pending_set(key, one) for key, one in consumer.partitions.items()}
        wanted = {name: msgspec.json.encode(one) for name, one in sets.items() if one["assets"]}
        is_emptied = not self._shelves[Shelf.JOB]  # by a reset or a deletion, because a run leaves at least one row
        self.obsolete_partition_runs = [run for run in self._waiting if self._is_obsolete(run, sets)]
        withdrawn = {_set_of(run) for run in self.obsolete_partition_runs}
        for name, result in self._replace(f"partitions:{self._dag.name}", Shelf.JOB, wanted, withdrawn).items():
            was_discarded = is_emptied and result == "unchanged"
            key = name.removeprefix(PENDING)
            self.outcomes.append(ImportOutcomeView("partition", key, "kept" if was_discarded else result))
        self.partitions_digest = _digest(b"".join(wanted.values())) if wanted else ""
        self._report_cancelled({one["run_id"] for one in sets.values()})

    def _report_cancelled(self, run_ids: Collection[str]) -> None:
        """Add an outcome for each of some runs that was cancelled, because no other run can have its ID."""
        for run in (one for one in self._cancelled if one.identity.run_id in run_ids):
            self.outcomes.append(ImportOutcomeView("run", run.summary.run_id, "kept"))

    def _is_obsolete(self, run: DagRun, sets: Mapping[str, PendingSet]) -> bool:
        """Return whether a run is for an imported set that Airflow no longer has, or has with other events."""
        if not imported_assets.is_imported(run.identity.run_id):
            return False
        name = _set_of(run)
        if name not in sets:
            return True
        is_replaceable = not self._row(Shelf.JOB, name).run  # or else nothing would take the run's place
        return is_replaceable and sets[name]["run_id"] != run.identity.run_id

    def _queue(self, consumer: CapturedConsumer) -> None:
        complete, rest = imported_assets.sets_of(consumer)
        name = QUEUED + self._dag.name
        wanted = {name: msgspec.json.encode(self._update(rest, consumer.condition))} if rest else {}
        for result in self._replace(name, Shelf.IMPORTS, wanted).values():
            self.outcomes.append(ImportOutcomeView("set", ", ".join(sorted({one.uri for one in rest})), result))
        self._runs(complete, consumer.condition)

    def _update(self, events: Events, condition: Any) -> dict[str, Any]:
        """Return events as an update. Only in Airflow 2 does a run span the intervals of its producers."""
        update = imported_assets.as_update(events, condition)
        return update if "data_interval" in self._dag.params else {**update, "interval": []}

    def _runs(self, complete: list[Events], condition: Any) -> None:
        """Plan the runs that no import has created. Their request keys would not outlast retention."""
        name = f"receipt:runs:{self._dag.name}"
        started: list[str] = msgspec.json.decode(self._row(Shelf.IMPORTS, name).value) or []
        kind = "dataset" if self._dag.major == 2 else "asset"
        sets = {f"{kind}_triggered__{imported_assets.name_of(events)}": events for events in complete}
        obsolete = set(started) - sets.keys()
        self.obsolete_runs = [run for run in self._waiting if run.identity.run_id in obsolete]
        if not (sets and self._sent.paused):
            return
        self._report_cancelled(sets)
        for run_id, events in sets.items():
            if run_id not in started:
                self.runs[run_id] = self._update(events, condition)
            self.outcomes.append(ImportOutcomeView("run", run_id, "unchanged" if run_id in started else "imported"))
        self._put(Shelf.IMPORTS, name, msgspec.json.encode([*started, *self.runs][-STARTED_MAX:]))

    def _replace(
        self, subject: str, shelf: Shelf | None, wanted: Mapping[str, bytes], withdrawn: Collection[str] = ()
    ) -> dict[str, Result]:
        """Replace the rows that earlier imports wrote for a subject, apart from those that prime has changed since.

        withdrawn: rows that count as unused, because this import cancels the runs that consumed them.
        """
        receipt = self._receipt(subject)
        digests = dict(receipt.digests)
        results: dict[str, Result] = {}
        for name in sorted(wanted.keys() | digests.keys()):
            row = self._row(shelf, name)
            was_deleted = row is _MISSING and name in digests and name not in withdrawn
            is_primes = bool(row.run) or was_deleted
            if name in wanted and digests.get(name) == _digest(wanted[name]):
                results[name] = "unchanged"
            elif name in wanted and is_primes:
                results[name] = "unchanged" if _sorted(row.value) == _sorted(wanted[name]) else "kept"
            elif name in wanted:
                self._put(shelf, name, wanted[name])
                digests[name] = _digest(wanted[name])
                results[name] = "imported"
            elif not is_primes:
                self._put(shelf, name, NO_ROW)
                del digests[name]
                results[name] = "removed"
        self._put(Shelf.IMPORTS, f"receipt:{subject}", msgspec.json.encode(_Receipt(self._sent.captured_at, digests)))
        return results

    def _overwrite(self, name: str, wanted: Mapping[str, bytes]) -> dict[str, Result]:
        """Replace the state of an asset as `_replace` does, but whoever has written it."""
        self._receipt(f"state:{name}")
        digests = {name: _digest(value) for name, value in wanted.items()}
        self._put(
            Shelf.IMPORTS, f"receipt:state:{name}", msgspec.json.encode(_Receipt(self._sent.captured_at, digests))
        )
        value = wanted.get(name, NO_ROW)
        if _sorted(self._row(None, name).value) == _sorted(value):
            return dict.fromkeys(wanted, "unchanged")
        self._put(None, name, value)
        return {name: "imported" if wanted else "removed"}

    def _receipt(self, subject: str) -> _Receipt:
        """Return what imports have written for a subject. Raises Refusal if one of them had a newer capture."""
        captured_at = self._sent.captured_at
        receipt = msgspec.json.decode(self._row(Shelf.IMPORTS, f"receipt:{subject}").value, type=_Receipt | None)
        if receipt is not None and receipt.captured_at > captured_at:
            text = f"a newer capture, from {receipt.captured_at:%Y-%m-%dT%H:%M:%SZ}, was already imported"
            raise Refusal("stale", text, 409, hint="use that capture, or take a new one")
        return receipt or _Receipt(captured_at)

    def _row(self, shelf: Shelf | None, name: str) -> StoredState:
        return self._shelves[shelf].get(name, _MISSING)

    def _put(self, shelf: Shelf | None, name: str, value: bytes) -> None:
        if len(value) > ROW_BYTES_MAX:
            text = f"the row {name} would have {len(value)} bytes, and the limit is {ROW_BYTES_MAX}"
            raise Refusal("too_large", text, 413, hint="let Airflow run the waiting events first, and capture again")
        row = self._row(shelf, name)
        if row.value != value:
            self.changes.append(RowChange(shelf, name, row.version, value))


def _set_of(run: DagRun) -> str:
    """Return the name of the row from which a partition's run was started."""
    return f"{PENDING}{run.identity.partition_key}"


def _sorted(value: bytes) -> bytes:
    """Return JSON with its keys in order."""
    return msgspec.json.encode(msgspec.json.decode(value), order="sorted")


def _digest(value: bytes) -> str:
    return hashlib.sha256(value).hexdigest()[:16]
