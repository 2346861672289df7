"""The file `in/.inputs.json`: the outputs of the upstream ticks that a run awaits, for the jobs in its key `inputs`.

They are read when the attempt is prepared, so a tick that changes later makes the run stale, as with any other data.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from dataclasses import replace
from typing import Any, Final

import msgspec

from agent.errors import PrimeError
from agent.jobspec.awaited import awaited_ticks, with_read_ticks
from agent.jobspec.bundle import Bundle, timing_bundle
from agent.jobspec.data_windows import DataWindows
from agent.jobspec.given import INPUT, GivenResult
from agent.jobspec.job_blob import JobBlob
from agent.jobspec.task_outputs import decode_outputs
from agent.jobspec.timeline import Timeline
from agent.leader.schedules.timelines import timeline_of
from agent.replication.replica import Replica
from agent.runtable.rows.gate_rows import GateKind, GatePlan, TriggerRule
from agent.runtable.rows.model import AttemptState, Instance, InstanceKind, InstanceState, Origin, Run, RunState
from agent.runtable.runs.gates import TICKS_MAX
from agent.runtable.ticks import job_names
from agent.runtable.ticks.tick_runs import tick_run
from agent.runtable.views.steps import is_step
from agent.store.blobs import BlobStore
from agent.store.errors import BlobDamaged, BlobMissing, HistoryError
from agent.store.run_records import run_of
from agent.util.timestamps import timestamp
from agent.worker.reporter import Network

BYTES_MAX: Final = 4 * 1024 * 1024  # P12
_Result = dict[str, Any]


class NoInput(ValueError):
    """An input has no value. The message says why, and what to do."""


class _Marked(NoInput):
    """An operator has set the result, so there are no outputs."""


class HistoryBehind(PrimeError):
    """This agent cannot read an upstream run yet."""


class Inputs:
    """The reader of the inputs of one attempt."""

    def __init__(self, replica: Replica, blobs: BlobStore, network: Network | None, run: Run, bundle: Bundle) -> None:
        self._replica, self._blobs, self._network, self._run, self._bundle = replica, blobs, network, run, bundle
        self._size = 0

    async def read(self) -> bytes:
        """Return the content of the file. Raises NoInput, HistoryBehind, StoreError."""
        found = {}
        for name in self._bundle.job.inputs or ():
            try:
                found[name] = await self._ticks(name)
            except ValueError as error:
                raise NoInput(f"input {name}: {error}") from error
            except HistoryError as error:
                raise HistoryBehind(str(error)) from error
        data = msgspec.json.encode(found)
        _check_size(len(data))
        return data

    async def _ticks(self, name: str) -> list[_Result]:
        run, table = self._run, self._replica.table
        if (given := self._bundle.given.get(INPUT + name)) is not None:
            return [_given(run, result) for result in given]
        key = job_names.meant(table, job_names.known_as(table, f"{run.project}/{name}", run.created_at_ms))
        job, plans = key.partition("/")[2], (gate.plan for gate in run.gates if gate.plan.kind is not GateKind.PAST)
        gate = next((plan for plan in plans if job_names.meant(table, f"{plan.project}/{plan.job}") == key), None)
        lenient = gate is not None and gate.rule is not TriggerRule.ALL_SUCCESS
        if gate is not None and gate.kind is GateKind.RUN:
            return [await self._result(gate.run_id, "its run in the pipeline", lenient=lenient)]
        if run.origin is Origin.TEST:
            raise NoInput(f"the test has no value for it; add `/{INPUT}{name}` to `given`, or use `scope: upstream`")
        results = []
        for tick_ms in await self._awaited(job, gate):
            tick = f"its tick {timestamp(tick_ms)}"
            results.append(await self._result(await self._tick_run(job, tick_ms, tick), tick, lenient=lenient))
        return results

    async def _awaited(self, job: str, gate: GatePlan | None) -> Sequence[int]:
        """Return the ticks that a scheduled run awaits. With `wait_for_window`, only those with data of its window.

        A manual run has no gate. That of a replay can have fewer or more ticks, or those of another timetable.
        """
        bundle, at_ms = self._bundle, self._run.scheduled_at_ms
        timeline = timeline_of(self._replica.table, self._run.project, job)
        ticks: Sequence[int] = ()
        if bundle.job.behavior.wait_for_window and (windows := await self._windows(job, timeline)):
            ticks = await asyncio.to_thread(with_read_ticks, (), DataWindows.of(bundle), windows, at_ms, TICKS_MAX)
        if gate is not None and not gate.replay:
            return sorted({*ticks} & {*gate.ticks_ms}) or gate.ticks_ms
        ticks = ticks or await asyncio.to_thread(awaited_ticks, bundle, timeline, at_ms, TICKS_MAX)
        return gate.ticks_ms if gate is not None and gate.ticks_ms and {*ticks}.isdisjoint(gate.ticks_ms) else ticks

    async def _windows(self, name: str, timeline: Timeline) -> DataWindows | None:
        """Return the windows of an upstream job, None if it has no ticks."""
        rows, project = self._replica.table.rows, self._run.project
        row = rows.jobs.get(project, {}).get(name)
        if row is None or not timeline.parts:
            return None
        job = msgspec.json.decode(await self._blob("job", row.spec), type=JobBlob).job
        job = replace(job, schedule=timeline.parts[-1].spec)  # a job with `after` has none of its own
        bundle = timing_bundle(job, project, row.namespace, rows.projects[project].presets)
        return DataWindows.of(replace(bundle, timetables=timeline.parts))

    async def _tick_run(self, job: str, tick_ms: int, tick: str) -> str:
        """Return the id of the run that counts for a tick; "" if the history no longer has it."""
        project = self._run.project
        found = tick_run(self._replica.table, project, job, tick_ms)
        if found is None:
            raise NoInput(f"{tick} has no run; replay that tick, or run this job with --upstream")
        if found[0]:
            return found[0]
        await self._replica.history_settled()
        table = self._replica.table
        former = (key for key in table.renamed if job_names.meant(table, key) == f"{project}/{job}")
        for name in (job, *(key.partition("/")[2] for key in former)):
            if run_id := await asyncio.to_thread(self._replica.history.run_of_tick, project, name, tick_ms, found[1]):
                return run_id
        return ""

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
            raise NoInput(f"the history has no run of {what}; replay that tick")
        return run_of(row)

    async def _result(self, run_id: str, what: str, *, lenient: bool) -> _Result:
        """Return the entry of a run. lenient: the dependency's trigger rule can accept a failure."""
        run = await self._ended(run_id, what)
        if run.namespace != self._run.namespace:
            raise NoInput(f"it is in the namespace {run.namespace}; values pass only within a namespace")
        if run.finished_at_ms is None:
            raise NoInput(f"{what} is {run.state}; run this job again when that has ended")
        entry: _Result = {"scheduled_at": timestamp(run.scheduled_at_ms), "run": run.id, "state": run.state.value}
        if run.state is not RunState.SUCCESS:
            if run.state is not RunState.SKIPPED and not lenient:
                raise NoInput(f"{what} is {run.state}; repair it first")
            return {**entry, "outputs": {}}
        tasks = [one for one in run.instances if one.plan.kind is InstanceKind.TASK and not one.dropped]
        if run.origin is Origin.EXTERNAL or not tasks:
            raise NoInput(f"{what} was imported, and has no outputs; replay it")
        steps = [one for one in tasks if not one.plan.item_of]
        if not is_step(run, steps[0]):
            return entry | await self._of_task(run, steps[0], what)
        results = {step.plan.name: await self._of_step(run, step, what) for step in steps}
        last = results.keys() - {name for step in steps for name in step.plan.after}
        value = results[last.pop()] if len(last) == 1 else {"outputs": {}}
        return {**value, **entry, "steps": results}

    async def _of_step(self, run: Run, step: Instance, what: str) -> _Result:
        """Return the result of a step. One that was marked has a note, so that the others can be read."""
        try:
            return {"state": step.state.value} | await self._of_task(run, step, f"the step {step.plan.name} of {what}")
        except _Marked as error:
            return {"state": step.state.value, "outputs": {}, "note": str(error)}

    async def _of_task(self, run: Run, task: Instance, what: str) -> _Result:
        """Return the outputs of a task or a step, or those of its items."""
        if task.plan.at_once is None or task.items is None:
            return await self._outputs(task, what)
        items = [
            {"item": msgspec.json.decode(one.plan.item), **await self._outputs(one, what)}
            for one in run.instances
            if one.plan.item_of == task.plan.name and not one.dropped
        ]
        return {"outputs": {}, "results": items}

    async def _outputs(self, instance: Instance, what: str) -> _Result:
        """Return the state and the outputs of a task or an item. A note says why outputs were dropped."""
        last = instance.last if instance.kept is None else None
        entry: _Result = {"state": instance.state.value, "outputs": {}}
        if instance.state is not InstanceState.SUCCESS:
            return entry
        has_worked = last is not None and last.state is AttemptState.SUCCESS and instance.number > instance.clears
        if instance.kept is None and not has_worked:
            raise _Marked(f"{what} was marked as successful, and has no outputs; replay it")
        if instance.outputs is not None:
            data = await self._blob("outputs", instance.outputs)
            self._size += len(data)
            _check_size(self._size)
            entry["outputs"] = decode_outputs(data)
        return entry | ({"note": last.message} if last is not None and "output" in last.message else {})

    async def _blob(self, kind: str, digest: str) -> bytes:
        try:
            return await asyncio.to_thread(self._blobs.get, digest)
        except (BlobMissing, BlobDamaged):
            if self._network is None:
                raise
        await self._network.fetch_whole(kind, digest, read=True)
        return await asyncio.to_thread(self._blobs.get, digest)


def _given(run: Run, result: GivenResult) -> _Result:
    """Return the entry for a result that a test has chosen."""
    state = RunState.FAILED if result.exit_code else RunState.SUCCESS
    return {"scheduled_at": timestamp(run.scheduled_at_ms), "run": "", "state": state.value, "outputs": result.outputs}


def _check_size(size: int) -> None:
    if size > BYTES_MAX:
        raise NoInput(f"the inputs have more than {BYTES_MAX} bytes; pass paths or names of tables instead")
