"""What an attempt reads of earlier work (docs/design/data.md).

`in/.inputs.json` has the outputs of the upstream ticks that a run awaits, for the jobs in its key `inputs`. A function
also gets the values of steps. They are read when the attempt is prepared, so a tick that changes later makes the run
stale, as with any other data.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import cached_property
from typing import Any, Final

import msgspec

from agent.errors import PrimeError
from agent.jobspec.bundle import Bundle
from agent.jobspec.given import INPUT, GivenResult
from agent.jobspec.partitions import inputs_of, member_name
from agent.jobspec.reads import JobKey, Link, Reader, direct_read
from agent.jobspec.task_outputs import decode_outputs, explained_outputs, is_own_outputs
from agent.leader.schedules.timelines import timeline_of
from agent.lineage import partitions
from agent.lineage.builds import check_stands_in, value_ticks_of_build
from agent.lineage.job_keys import key_meant
from agent.lineage.readers import Readers, upstream_keys
from agent.migrations.blobs import load_bundle
from agent.rendering.task_outputs import items_of
from agent.replication.replica import Replica
from agent.runtable.indexes.gate_index import TICK_ORIGINS
from agent.runtable.rows.gate_rows import GateKind, GatePlan, TriggerRule
from agent.runtable.rows.messages import Message, about, message_in
from agent.runtable.rows.model import AttemptState, Instance, InstanceKind, InstanceState, Origin, Run, RunState
from agent.runtable.runs.gates import TICKS_MAX
from agent.runtable.ticks import job_names
from agent.runtable.ticks.awaited_ticks import counted_ticks
from agent.runtable.ticks.tick_runs import tick_run
from agent.runtable.views.steps import is_step, last_steps
from agent.store.blobs import BlobStore
from agent.store.errors import BlobLost, HistoryError
from agent.store.run_records import run_of
from agent.util.timestamps import timestamp
from agent.util.value_file import Header, body_of, cure_of_gone, header_of, items_in, size_of, span_of
from agent.worker.applied_jobs import AppliedJobs
from agent.worker.reporter import Network
from agent.worker.start.wanted import NoInput, Wanted, jobs_read, wanted_by
from prime._contract import INPUTS_FILE, RETURN_KEY, RUN_FILE, lacks_outputs

BYTES_MAX: Final = 4 * 1024 * 1024  # P12
VALUES_BYTES_MAX: Final = 2 * 1024**3  # of the files of an attempt's values
_Result = dict[str, Any]


@dataclass(frozen=True, slots=True)
class Source:
    """A value that an attempt gets as a file. blob: its outputs. position: of the element for an item.

    of_tick, for_tick: as in `gone_value`.
    """

    run: str
    instance: str
    blob: str
    size: int
    position: int | None = None
    of_tick: bool = False
    for_tick: bool = False


@dataclass(frozen=True, slots=True)
class InputFiles:
    """The inputs of an attempt. files: by their path in `in/`. sources: their entries name each by its position."""

    files: Mapping[str, bytes]
    sources: Sequence[Source]


class _Marked(NoInput):
    """An operator has set the result, so there are no outputs."""


class _Expired(NoInput):
    """The history no longer has an upstream run."""


class HistoryBehind(PrimeError):
    """This agent cannot read an upstream run yet."""


async def tick_run_id(replica: Replica, project: str, job: str, tick_ms: int) -> str | None:
    """Return the id of the run that counts for a tick; None if it has none, "" if the history no longer has it."""
    found = tick_run(replica.table, project, job, tick_ms)
    if found is None or found[0]:
        return None if found is None else found[0]
    await replica.history_settled()
    table = replica.table
    former = (key for key in table.renamed if job_names.meant(table, key) == f"{project}/{job}")
    for name in (job, *(key.partition("/")[2] for key in former)):
        if run_id := await asyncio.to_thread(replica.history.run_of_tick, project, name, tick_ms, found[1]):
            return run_id
    return ""


class Inputs:
    """The reader of the inputs of one attempt."""

    def __init__(self, replica: Replica, blobs: BlobStore, network: Network | None, run: Run, bundle: Bundle) -> None:
        self._replica = replica
        self._jobs = AppliedJobs(replica, blobs, network)
        self._run = run
        self._bundle = bundle
        self._size = 0
        self._sources = list[Source]()
        self._shown = 0  # the bytes of JSON beside the files of values
        self._exact = False  # what is being read is for an argument of a function

    async def read(self, wanted: Wanted | None, instance: str) -> InputFiles:
        """Return the inputs of an instance. Raises NoInput, HistoryBehind, StoreError."""
        found: dict[str, list[_Result]] = {}
        names = jobs_read(self._bundle.job, wanted)
        for name in names:
            self._exact = wanted is not None and name in wanted.jobs
            try:
                found |= await self._input(name)
            except ValueError as error:
                raise NoInput(about(f"input {name}", message_in(error))) from error
            except HistoryError as error:
                raise HistoryBehind(str(error)) from error
        files = {INPUTS_FILE: msgspec.json.encode(found)} if names else {}
        if wanted is None:
            _check_size(sum(map(len, files.values())))
        elif wanted.steps or wanted.item:
            files[RUN_FILE] = msgspec.json.encode(await self._of_run(wanted, instance))
        if (size := sum(source.size for source in self._sources)) > VALUES_BYTES_MAX:
            cure = "give their producers a store, or read them in the items of a for_each"
            raise NoInput(f"its values have {size} bytes, and the limit is {VALUES_BYTES_MAX}; {cure}")
        return InputFiles(files, self._sources)

    async def _of_run(self, wanted: Wanted, name: str) -> _Result:
        """Return the entries for the steps of the attempt's own run, and for its item."""
        run = self._run
        self._exact = True
        found: _Result = {"steps": {one: await self._of_step(run, self._step(one), "this run") for one in wanted.steps}}
        own = run.instance(name)
        if wanted.item and own is not None and own.plan.item_of:
            found["item"] = await self._item(self._step(wanted.item), msgspec.json.decode(own.plan.item))
        return found

    def _source(self, run: Run, instance: str, blob: str, size: int, position: int | None = None) -> Source:
        of_tick, for_tick = (one.origin in TICK_ORIGINS for one in (run, self._run))
        return Source(run.id, instance, blob, size, position, of_tick, for_tick)

    def _step(self, name: str) -> Instance:
        if (step := self._run.instance(name)) is None:
            raise NoInput(f"the run has no step {name}")
        return step

    async def _item(self, split: Instance, item: Any) -> _Result:
        """Return the entry for the element of a split list that an item stands for."""
        blob = await self._jobs.blob("outputs", split.outputs) if split.outputs is not None else b""
        header = header_of(blob)
        items = [] if header is None else items_in(header, blob)
        if split.outputs is None or header is None or item not in items:
            return {"outputs": {}, "note": f"the list of {split.plan.name} no longer has it; retry that step"}
        position = items.index(item)
        size = 0 if header.url else span_of(header, blob, position)[1]
        return self._as_file(self._source(self._run, split.plan.name, split.outputs, size, position))

    def _as_file(self, source: Source) -> _Result:
        self._sources.append(source)
        return {"outputs": {}, "value": str(len(self._sources) - 1)}

    async def _input(self, name: str) -> dict[str, list[_Result]]:
        """Return an input's entries in INPUTS_FILE: one under its own name, or for a fan-in one per member."""
        run = self._run
        table = self._replica.table
        if given := self._given_inputs(name):
            return given if name in given else _with_success(given)
        members = partitions.members_read(table, self._bundle, name)
        if members is None:
            key = key_meant(table, job_names.known_as(table, f"{run.project}/{name}", run.created_at_ms))
        elif not self._bundle.job.partition:
            return await self._fan_in(name, members)
        elif members:
            key = members[self._bundle.job.partition]
        else:
            raise NoInput(f"it has no key {self._bundle.job.partition}; add the key to its `partitions`")
        return {name: await self._ticks(key, await self._reader({key}))}

    def _given_inputs(self, name: str) -> dict[str, list[_Result]]:
        """Return the values that a test supplies for an input or its members."""
        given = self._bundle.given
        jobs = (address.removeprefix(INPUT) for address in given if address.startswith(INPUT))
        own = (job for job in jobs if name in inputs_of(self._bundle.job, [job]))
        return {job: [_given(self._run, result) for result in given[INPUT + job]] for job in own}

    async def _fan_in(self, family: str, members: Mapping[str, JobKey]) -> dict[str, list[_Result]]:
        reader = await self._reader({*members.values()})
        found = {}
        for partition, key in sorted(members.items()):
            try:
                found[member_name(family, partition)] = await self._ticks(key, reader, is_fan_in=True)
            except NoInput as error:
                raise NoInput(about(f"key {partition}", message_in(error))) from error
        return _with_success(found)

    @cached_property
    def _gates(self) -> dict[JobKey, GatePlan]:
        """The run's first gate for each upstream job."""
        plans = (gate.plan for gate in reversed(self._run.gates) if gate.plan.kind is not GateKind.PAST)
        return {key_meant(self._replica.table, f"{plan.project}/{plan.job}"): plan for plan in plans}

    async def _reader(self, upstreams: Collection[JobKey]) -> Reader:
        """Return the run's job with links to some of its upstream jobs."""
        table = self._replica.table
        bundle = partitions.resolved(table, self._bundle)
        keys = upstream_keys(table, bundle, self._run.created_at_ms)
        wanted = {name: key for name, key in keys.items() if key in upstreams}
        return await Readers(table, self._jobs.windows).of_bundle(bundle, wanted)

    async def _ticks(self, key: JobKey, reader: Reader, *, is_fan_in: bool = False) -> list[_Result]:
        run = self._run
        table = self._replica.table
        gate = self._gates.get(key)
        lenient = gate is not None and gate.rule is not TriggerRule.ALL_SUCCESS
        if gate is not None and gate.kind is GateKind.RUN:
            return [await self._result(gate.run_id, "its run in the pipeline", lenient=lenient)]
        if run.origin is Origin.TEST:
            raise NoInput(f"the test has no value for it; add `/{INPUT}{key[1]}` to `given`, or use `scope: upstream`")
        awaited = GatePlan(GateKind.TICKS, *key, ticks_ms=tuple(await self._awaited(key, gate, reader)))
        results: list[_Result] = []
        for tick_ms in counted_ticks(table, awaited):  # a partition key may have been removed while the run waited
            tick = f"its tick {timestamp(tick_ms)}"
            if is_fan_in and partitions.omits(table, run, key, tick_ms):
                results.append({"scheduled_at": timestamp(tick_ms), "run": "", "state": "omitted", "outputs": {}})
                continue
            if (run_id := await tick_run_id(self._replica, *key, tick_ms)) is None:
                raise NoInput(Message.INPUT_WITHOUT_RUN.coded(what=tick))
            try:
                results.append(await self._result(run_id, tick, lenient=lenient))
            except _Expired:  # only a success has outputs, so the state of any other run is all that is needed
                _run_id, state = tick_run(table, *key, tick_ms) or ("", RunState.SUCCESS)
                if state is RunState.SUCCESS or not (lenient or state is RunState.SKIPPED):
                    raise
                results.append({"scheduled_at": timestamp(tick_ms), "run": run_id, "state": state.value, "outputs": {}})
        return results

    async def _awaited(self, key: JobKey, gate: GatePlan | None, reader: Reader) -> Sequence[int]:
        """Return the ticks of a job whose values the run gets.

        A manual run has no gate. That of a replay can have fewer or more ticks, or those of another timetable.
        """
        table = self._replica.table
        at_ms = self._run.scheduled_at_ms
        if key not in reader.links:  # a run with its own file can lack the dependency
            reader = replace(reader, links={key: Link(timeline_of(table, *key), await self._jobs.windows(key))})
        is_scheduled = gate is not None and not gate.replay
        of_gate = () if gate is None else gate.ticks_ms
        ticks: Sequence[int] = ()
        if reader.own.has_length or not is_scheduled:
            ticks = (await asyncio.to_thread(direct_read, reader, key, at_ms, TICKS_MAX)).of_window
        if is_scheduled or (of_gate and {*ticks}.isdisjoint(of_gate)):
            ticks = sorted({*ticks} & {*of_gate}) or of_gate
        found = value_ticks_of_build(table, reader, at_ms, key, ticks) if key in reader.builds else ticks
        if {*found} != {*ticks}:
            check_stands_in(reader, key)
        return found

    async def _ended(self, run_id: str, what: str) -> Run:
        replica = self._replica
        if (run := replica.run(run_id)) is not None:
            return run
        await replica.history_settled()
        row = await asyncio.to_thread(replica.history.get, run_id) if run_id else None
        known = replica.table.rows.finished.get(run_id)
        if replica.history.missing and (row is None or known is None or row.index < known.index):
            raise HistoryBehind(f"the history lacks {what}")
        if row is None:
            raise _Expired(Message.INPUT_FORGOTTEN.coded(what=what))
        return run_of(row)

    async def _result(self, run_id: str, what: str, *, lenient: bool) -> _Result:
        """Return the entry of a run. lenient: the dependency's trigger rule can accept a failure."""
        run = await self._ended(run_id, what)
        if run.namespace != self._run.namespace:
            raise NoInput(f"it is in the namespace {run.namespace}; values pass only within a namespace")
        if run.finished_at_ms is None:
            raise NoInput(Message.INPUT_UNFINISHED.coded(what=what, state=run.state))
        entry: _Result = {"scheduled_at": timestamp(run.scheduled_at_ms), "run": run.id, "state": run.state.value}
        if run.state is not RunState.SUCCESS:
            if run.state is not RunState.SKIPPED and not lenient:
                raise NoInput(f"{what} is {run.state}; repair it first")
            return {**entry, "outputs": {}}
        if run.batch:
            cure = "reload it with `prime repair --stale` or `prime backfill --again`"
            raise NoInput(f"{what} was loaded in a batch, and has no return value; {cure}")
        tasks = [one for one in run.instances if one.plan.kind is InstanceKind.TASK and not one.dropped]
        if run.origin is Origin.EXTERNAL or not tasks:
            raise NoInput(Message.INPUT_IMPORTED.coded(what=what))
        steps = [one for one in tasks if not one.plan.item_of]
        if not is_step(run, steps[0]):
            return entry | await self._of_task(run, steps[0], what)
        last = last_steps(run)
        if self._exact and len(last) == 1 and await self._is_function(run, *last):  # its steps may have gigabytes
            return entry | await self._of_step(run, next(one for one in steps if one.plan.name in last), what)
        results = {step.plan.name: await self._of_step(run, step, what) for step in steps}
        value = results[last.pop()] if len(last) == 1 else {"outputs": {}}
        return {**value, **entry, **(value if self._exact else {}), "steps": results}  # a skipped step gives None

    async def _is_function(self, run: Run, name: str) -> bool:
        bundle = await asyncio.to_thread(load_bundle, await self._jobs.blob("bundle", run.bundle))
        return wanted_by(bundle.job, name) is not None

    async def _of_step(self, run: Run, step: Instance, what: str) -> _Result:
        """Return the result of a step. One that was marked has a note, so that the others can be read."""
        try:
            return {"state": step.state.value} | await self._of_task(run, step, f"the step {step.plan.name} of {what}")
        except _Marked as error:
            return {"state": step.state.value, "outputs": {}, "note": str(error)}

    async def _of_task(self, run: Run, task: Instance, what: str) -> _Result:
        """Return the outputs of a task or a step, or those of its items."""
        if task.plan.at_once is None or task.items is None:
            return await self._outputs(run, task, what)
        items = [
            {"item": msgspec.json.decode(one.plan.item), **await self._outputs(run, one, what)}
            for one in items_of(run.instances, task.plan.name)
        ]
        return {"outputs": {}, "results": items}

    async def _outputs(self, run: Run, instance: Instance, what: str) -> _Result:
        """Return the state and the outputs of a task or an item. A note says why outputs were dropped."""
        last = instance.last if instance.kept is None else None
        entry: _Result = {"state": instance.state.value, "outputs": {}}
        if instance.state is not InstanceState.SUCCESS:
            return entry
        has_worked = last is not None and last.state is AttemptState.SUCCESS and instance.number > instance.clears
        if instance.kept is None and not has_worked:
            raise _Marked(Message.INPUT_MARKED.coded(what=what))
        if instance.outputs is not None:
            try:
                data = await self._jobs.blob("outputs", instance.outputs)
            except BlobLost:
                source = self._source(run, instance.plan.name, instance.outputs, 0)
                cure = cure_of_gone(of_tick=source.of_tick, for_tick=source.for_tick)
                raise NoInput(f"no agent has the outputs of {what}; {cure}") from None
            if (header := header_of(data)) is not None:
                size = len(data) if header.url else size_of(header, data)
                return entry | await self._value(
                    header, data, self._source(run, instance.plan.name, instance.outputs, size)
                )
            self._size += len(data)
            _check_size(self._size)
            entry["outputs"] = decode_outputs(data)
        return entry | ({"note": last.message} if last is not None and lacks_outputs(last.facts, last.message) else {})

    async def _value(self, header: Header, blob: bytes, source: Source) -> _Result:
        """Return the entry for the value of a function. Small JSON is not parsed for another function."""
        if not self._exact:
            self._size += header.tree
            _check_size(self._size)
            outputs, why = await asyncio.to_thread(explained_outputs, blob)
            return {"outputs": outputs, **({"note": why} if why else {})}
        if header.tree and not header.tagged and self._size + header.tree <= BYTES_MAX:
            with suppress(ValueError, RecursionError):  # the task reports what is wrong with its file
                raw = _raw_outputs(body_of(blob)[: header.tree])
                self._size += header.tree
                return {"outputs": raw}
        entry = self._as_file(source)
        size = len(blob) if header.gone else header.tree
        if source.run != self._run.id and self._shown + size <= BYTES_MAX:  # for code that reads INPUTS_FILE itself
            self._shown += size
            entry["outputs"], _why = await asyncio.to_thread(explained_outputs, blob)
        return entry


def _with_success(members: Mapping[str, list[_Result]]) -> dict[str, list[_Result]]:
    """Return the members that a fan-in receives: those with a successful tick."""
    return {name: ticks for name, ticks in members.items() if any(tick["state"] == RunState.SUCCESS for tick in ticks)}


def _raw_outputs(tree: bytes) -> object:
    """Return the outputs for a value that is JSON, unparsed. Raises ValueError, RecursionError."""
    raw = msgspec.json.decode(tree, type=msgspec.Raw)
    keys = msgspec.json.decode(tree, type=dict[str, msgspec.Raw]) if tree.startswith(b"{") else None
    return raw if is_own_outputs(keys) else {RETURN_KEY: raw}


def _given(run: Run, result: GivenResult) -> _Result:
    """Return the entry for a result that a test has chosen."""
    state = RunState.FAILED if result.exit_code else RunState.SUCCESS
    return {"scheduled_at": timestamp(run.scheduled_at_ms), "run": "", "state": state.value, "outputs": result.outputs}


def _check_size(size: int) -> None:
    if size > BYTES_MAX:
        raise NoInput(f"the inputs have more than {BYTES_MAX} bytes; pass paths or names of tables instead")
