"""The worker's part in the state of a job: it loads it, checks the changes of attempts, and saves them."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Iterable, Mapping
from functools import lru_cache
from itertools import combinations
from typing import Final

import msgspec

from agent.errors import Refusal
from agent.jobspec import state, state_merge
from agent.jobspec.check_names import Check, is_allowed
from agent.jobspec.jobspec import JobSpec
from agent.jobspec.python_calls import is_from_airflow
from agent.jobspec.yaml_document import shorten
from agent.lineage import job_links
from agent.lineage.job_keys import job_named, job_of
from agent.lineage.partitions import family_key
from agent.rendering.renderer import Renderer
from agent.replication.replica import Replica
from agent.runtable import commands as c
from agent.runtable.apply import REFUSALS
from agent.runtable.rows.messages import Message
from agent.runtable.rows.model import SIDE_KINDS, InstanceKind, InstancePlan, Run
from agent.runtable.rows.state_rows import NO_STATE, StoredState
from agent.runtable.runs import state_hooks
from agent.runtable.ticks import job_names
from agent.util.text import listed
from agent.worker.applied_jobs import AppliedJobs
from agent.worker.attempt import EndNote, LocalAttempt
from agent.worker.reporter import Reporter
from agent.worker.results.output_collector import CollectedOutputs
from prime._contract import STATE_BYTES_MAX, STATE_KEY, STATE_LOAD, WARNINGS_FACT

log = logging.getLogger(__name__)

AGAIN_S: Final = 1.0  # between two proposals of a state
_NEVER_SAVED: Final = (
    "the job has never saved its state, so the next run will start from the initial values again; unless there was no "
    f'new data, write {{"{STATE_KEY}": {{"KEY": VALUE}}}} to $JOB_DIR/out/outputs.json, or update the '
    "function's `prime.State` argument in place"
)


class _Versioned(msgspec.Struct, frozen=True):
    """The outputs of both hooks."""

    value: state.State
    version: int


class RunStates:
    """The states of one worker's runs. Methods raise ValueError with the reason why an attempt fails, and BlobError."""

    def __init__(self, replica: Replica, renderer: Renderer, reporter: Reporter) -> None:
        self._replica = replica
        self._renderer = renderer
        self._reporter = reporter
        self._read = lru_cache(maxsize=32)(self._read_loaded)

    async def run_hook(self, attempt: LocalAttempt) -> bytes | EndNote:
        """Load or save the state. Return the outputs of that hook, or its end with a warning. It can be repeated."""
        run = self._replica.table.rows.runs[attempt.run_id]
        if attempt.instance == STATE_LOAD:
            return msgspec.json.encode(await self._load(run))
        loaded = await self._loaded(run)
        before = frozenset(_plan(run, attempt).after)
        writers = {one.plan.name: one.outputs for one in run.instances if one.plan.name in before and one.outputs}
        digests = [*writers.values()]
        value, conflicts = await asyncio.to_thread(self._merged, loaded.value, digests)
        if conflicts:
            await asyncio.to_thread(self._refuse_unordered, run, loaded.value, writers)
        unsaved = await asyncio.to_thread(self._check_unsaved, run.bundle, loaded, digests)
        outputs = msgspec.json.encode(await self._save(attempt, run, loaded, value))
        if unsaved:
            return EndNote(None, None, "", None, self._replica.clock_ms(), {WARNINGS_FACT: unsaved}, None, outputs)
        if not conflicts:
            return outputs
        keys = listed([shorten(key) for key in conflicts])
        warning = f"warning: several steps changed {keys}, and only the last value is saved; give each its own key"
        return EndNote(None, None, warning, None, self._replica.clock_ms(), {}, None, outputs)

    async def check_start(self, attempt: LocalAttempt, run: Run) -> None:
        """Refuse work whose run has an outdated state. Fail hooks and teardowns still run."""
        if state_hooks.load_of(run) is not None and _plan(run, attempt).kind not in SIDE_KINDS:
            self._unmoved(run, await self._loaded(run))

    async def check_end(self, attempt: LocalAttempt, run: Run, outputs: CollectedOutputs) -> None:
        """Refuse the outputs of successful work if its changes cannot be saved, or its return value is lost."""
        if state_hooks.load_of(run) is None or (plan := _plan(run, attempt)).sensor is not None:
            return
        if outputs.is_gone and _returns_result(run, plan) and (consumers := await self._consumers(run)):
            raise ValueError(
                f"the state was not saved, because {listed(consumers)} would never receive this run's return value"
            )
        if (changes := await asyncio.to_thread(state.changes_in, outputs.data, dropped=outputs.dropped)) == {}:
            return
        if plan.item_of or plan.kind in SIDE_KINDS:
            what = "an item of for_each" if plan.item_of else f"a {plan.kind} hook"
            raise ValueError(f"{what} {state.READ_ONLY}")
        state.changed((await self._loaded(run)).value, changes)

    async def _consumers(self, run: Run) -> list[str]:
        """Return the applied jobs that have the run's job among their `inputs`."""
        table = self._replica.table
        jobs = AppliedJobs(self._replica, self._renderer.blobs, self._reporter.network)
        key = job_of(job_names.meant(table, f"{run.project}/{run.job}"))
        found = []
        for reader in job_links.downstreams(table, key):
            blob = await jobs.job(reader)
            inputs = (job_named(reader[0], name) for name in (blob.job.inputs if blob else None) or ())
            if any(job_links.meant(table, reader, named) in (key, family_key(table, key)) for named in inputs):
                found.append(reader[1])
        return found

    async def _load(self, run: Run) -> _Versioned:
        job = await asyncio.to_thread(self._job, run.bundle)
        row = self._stored(run)
        return _Versioned(state.present(job, state.decoded(row.value)), row.version)

    async def _save(self, attempt: LocalAttempt, run: Run, loaded: _Versioned, value: state.State) -> _Versioned:
        row = self._unmoved(run, loaded)
        if row.version == loaded.version and state.encoded(value) == state.encoded(loaded.value):
            return loaded
        whole = state.encoded(state.decoded(row.value) | value)  # another version of the job may have more keys
        await self._propose(attempt, loaded.version, whole if len(whole) <= STATE_BYTES_MAX else state.encoded(value))
        return _Versioned(value, row.version + (whole != row.value))

    async def _propose(self, attempt: LocalAttempt, version: int, value: bytes) -> None:
        while True:
            try:
                applied = await self._replica.propose(
                    c.PutState(self._replica.clock_ms(), "", version, value, attempt.key)
                )
                break
            except Refusal as refusal:
                log.warning("a state is not accepted yet", extra={**attempt.fields(), "code": refusal.code})
                await asyncio.sleep(AGAIN_S)
        if not applied.ok:
            raise ValueError(f"the state is not saved: {REFUSALS[applied.code]}")

    def _stored(self, run: Run) -> StoredState:
        """Return the present row. The table has it, because it has the later assignment of the attempt."""
        row = state_hooks.stored_for(self._replica.table, run)
        if row is None and any(state_hooks.is_save(instance.plan) for instance in run.instances):
            raise ValueError(
                f"the job {run.job} was deleted, renamed or moved, so this run has no state; start a new one"
            )
        return row or NO_STATE

    def _unmoved(self, run: Run, loaded: _Versioned) -> StoredState:
        """Return the present row, unless another writer has changed it. After a deletion, a version can return."""
        row = self._stored(run)
        stored = state.decoded(row.value) if row.version == loaded.version else {}
        if row.continues(run.id, loaded.version) and all(
            stored.get(key, one) == one for key, one in loaded.value.items()
        ):
            return row
        writer = f"the run {row.run}" if row.run else "a user"
        raise ValueError(Message.STATE_CHANGED.coded(writer=writer, version=loaded.version, run=run.id))

    async def _loaded(self, run: Run) -> _Versioned:
        load = state_hooks.load_of(run)
        if load is None or load.outputs is None:
            raise ValueError(Message.STATE_NOT_LOADED.coded(hook=STATE_LOAD, run=run.id))
        return await asyncio.to_thread(self._read, run.bundle, load.outputs)

    def _read_loaded(self, bundle: str, outputs: str) -> _Versioned:
        """Return what a run has loaded. A repair can keep that for a job with other keys."""
        loaded = msgspec.json.decode(self._renderer.blobs.get(outputs), type=_Versioned)
        return _Versioned(state.present(self._job(bundle), loaded.value), loaded.version)

    def _job(self, bundle: str) -> JobSpec:
        return self._renderer.bundle(bundle).job

    def _check_unsaved(self, bundle: str, loaded: _Versioned, digests: Iterable[str]) -> str:
        """Return a warning if a run may have failed to report its new state, or "".

        Raises ValueError if the new values are among the outputs.
        """
        job = self._job(bundle)
        if is_allowed(job, Check.UNSAVED_STATE) or is_from_airflow(job):  # prime's own code keeps a DAG's state
            return ""
        outputs = [self._renderer.blobs.get(digest) for digest in digests]
        keys = state.misplaced_keys(loaded.value, outputs)
        if not keys:
            is_never_saved = loaded.version == NO_STATE.version and not any(map(state.changes_in, outputs))
            return _NEVER_SAVED if is_never_saved else ""
        raise ValueError(
            f"the state was not saved, because the run wrote {listed([shorten(key) for key in keys])} to its outputs "
            f'without `{STATE_KEY}`; write {{"{STATE_KEY}": {{"KEY": VALUE}}}} instead, or set '
            f"`allow: [{Check.UNSAVED_STATE}]` if these are ordinary outputs"
        )

    def _refuse_unordered(self, run: Run, loaded: state.State, outputs: Mapping[str, str]) -> None:
        """Raise ValueError if two steps disagree on a key, and neither follows the other. outputs: hashes, by step."""
        if is_from_airflow(self._job(run.bundle)):
            return
        found = {name: state.changes_in(self._renderer.blobs.get(digest)) for name, digest in outputs.items()}
        changes = {name: state.as_changes(one) for name, one in found.items() if one}
        upstreams = {name: _upstreams(run, name) for name in changes}
        for first, second in combinations(changes, 2):
            if first in upstreams[second] or second in upstreams[first]:
                continue
            if conflicts := state_merge.merged(loaded, (changes[first], changes[second])).conflicts:
                raise ValueError(
                    f"the state was not saved, because the steps {first} and {second} both changed "
                    f"{listed([shorten(key) for key in conflicts])}, and neither runs after the other; give each "
                    f"its own key, or add `after: [{first}]` to {second} if its value should win"
                )

    def _merged(self, loaded: state.State, outputs: Iterable[str]) -> tuple[state.State, list[str]]:
        """Return the state after the changes in some outputs, and the keys on which they disagree."""
        found = (state.changes_in(self._renderer.blobs.get(digest)) for digest in outputs)
        merged = state_merge.merged(loaded, map(state.as_changes, found))
        return state.changed(loaded, merged.changes), merged.conflicts


def _returns_result(run: Run, plan: InstancePlan) -> bool:
    """Return whether other jobs receive an instance's return value. A later step that lacks its input fails itself."""
    if any(one.plan.is_result for one in run.instances):
        return any(one.plan.is_result and one.plan.name == plan.in_job for one in run.instances)
    return plan.kind is InstanceKind.TASK


def _upstreams(run: Run, name: str) -> set[str]:
    """Return the instances that end before this one starts."""
    found = set[str]()
    pending = [name]
    while pending:
        if (instance := run.instance(pending.pop())) is not None:
            pending += {*instance.plan.after} - found
            found.update(instance.plan.after)
    return found


def _plan(run: Run, attempt: LocalAttempt) -> InstancePlan:
    instance = run.instance(attempt.instance)
    assert instance is not None
    return instance.plan
