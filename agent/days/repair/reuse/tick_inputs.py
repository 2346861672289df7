"""What a tick of a repair or backfill takes from its upstream jobs. The plan and the leader use the same rules."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Sequence
from typing import Final

from msgspec.structs import replace

from agent.days.reconciler.goal_ticks import TickInputs
from agent.days.repair.selection.cursors import gates_on_first_loads
from agent.jobspec.reads import Read, Reader, reads
from agent.lineage.builds import newest_tick
from agent.lineage.given_up import GivenUpTicks
from agent.lineage.job_keys import record_of
from agent.lineage.readers import Readers
from agent.runtable.rows.gate_rows import GateKind, GatePlan, TriggerRule
from agent.runtable.rows.tick_rows import WROTE, TickState
from agent.runtable.runs.gates import GATES_MAX, TICKS_MAX
from agent.runtable.table import Table
from agent.runtable.ticks.tick_record import state_of
from agent.service.submit.gates import INLINE_TICKS_MAX, Upstreams, gates_at
from agent.util.timestamps import moment

_TRIED: Final = WROTE | {
    TickState.FAILED,
    TickState.FAILED_ELSEWHERE,
    TickState.MARKED_FAILED,
    TickState.LOST,
    TickState.CANCELLED,
    TickState.OVERLAP_CANCELLED,
}
"""The states of ticks whose runs have ended, and may have written."""


async def inputs_at(
    table: Table, readers: Readers, upstreams: Upstreams, tick_ms: int, *, backfill: bool
) -> TickInputs:
    """Return what a tick waits for, what it reads, and what must be there before it gets a run.

    Raises BlobError, Refusal, ValueError.
    """
    reader = upstreams.reader
    gates = await gates_at(upstreams, moment(tick_ms), strict=False, scheduled=True)
    job_gates = [gate for gate in gates if gate.kind is GateKind.TICKS]
    awaited_count = sum(len(gate.ticks_ms) for gate in job_gates)
    if awaited_count > INLINE_TICKS_MAX or len(job_gates) > GATES_MAX:  # too long for the event loop
        ticks_read = await asyncio.to_thread(reads, reader, tick_ms, TICKS_MAX)
    else:
        ticks_read = reads(reader, tick_ms, TICKS_MAX)
    required_gates = list(job_gates)
    # The newest run of each upstream build must have succeeded.
    required_gates += _gates_on_builds(table, reader, job_gates, backfill=backfill)
    if backfill:
        required_gates += _gates_on_loads(table, upstreams, ticks_read, job_gates)
    required_gates += _gates_on_unloaded_values(table, reader, ticks_read, job_gates)
    key = (upstreams.bundle.project, upstreams.bundle.job.name)
    state = state_of(table, *key, tick_ms)
    if backfill or state is TickState.BLOCKED:  # a repair completes a backfill whose first load has failed
        required_gates += gates_on_first_loads(table, reader)  # an upstream job with state must have run once
    of_stale_jobs = [read for read in ticks_read if not record_of(table, read.job).stale.is_empty]
    given_up = await GivenUpTicks(table, readers.of_job).among_inputs(key, of_stale_jobs)
    return TickInputs(gates, ticks_read, tuple(required_gates), reader, given_up)


def _gates_on_builds(table: Table, reader: Reader, gates: Sequence[GatePlan], *, backfill: bool) -> Iterator[GatePlan]:
    """Yield a gate for the newest tick that has run of each upstream build.

    A report of March 3 that runs on March 10 reads the tables as the build of March 10 has left them, so that build
    must have succeeded. If a build has never run, a backfill needs its newest due tick.
    """
    for gate in gates:
        key = gate.project, gate.job
        if key not in reader.builds or not reader.links[key].strict:  # no build, or its failure is accepted
            continue
        timeline = reader.links[key].timeline
        tried_ms = newest_tick(table, key, timeline, _TRIED)
        if tried_ms is not None:
            yield replace(gate, ticks_ms=(tried_ms,))
        elif backfill:
            due_ms = timeline.latest_ms(table.rows.time_ms)
            if due_ms is not None:
                yield replace(gate, ticks_ms=(due_ms,), disabled=None)  # None insists on a run


def _gates_on_unloaded_values(
    table: Table, reader: Reader, ticks_read: Sequence[Read], gates: Sequence[GatePlan]
) -> Iterator[GatePlan]:
    """Yield gates for the days of a key's unloaded history whose values a member takes.

    If such a day is dismissed, it counts as met. But it has returned no value, so the member's run would fail.
    """
    own_gates = {(gate.project, gate.job): gate for gate in gates if not (gate.fan_in or gate.on_source)}
    for read in ticks_read:
        if not read.direct or read.job not in own_gates or read.job in reader.builds:
            continue
        record = record_of(table, read.job)
        if record.key_history.is_empty or read.job not in reader.value_inputs:
            continue
        if unloaded := tuple(at for at in read.of_window if record.states.at(at) is TickState.NEW_PARTITION):
            yield replace(own_gates[read.job], ticks_ms=unloaded, disabled=None)  # None insists on a run


def _gates_on_loads(
    table: Table, upstreams: Upstreams, ticks_read: Sequence[Read], gates: Sequence[GatePlan]
) -> Iterator[GatePlan]:
    """Yield gates by which a tick of a backfill needs a run of each upstream tick that has a part of its data.

    If a load was first applied on March 10, scheduled readers do without its earlier ticks. But a backfill of the
    report of March 3 needs the load of March 3, also if a build lies between the two.
    """
    reader = upstreams.reader
    if reader.own.latest:  # it needs only its latest tick, and so has no days of its own
        return
    first_gates = {(gate.project, gate.job): gate for gate in reversed(gates)}
    for read in ticks_read:
        if not read.direct:  # a job behind a build
            yield GatePlan(
                GateKind.TICKS,
                *read.job,
                ticks_ms=read.awaited,
                rule=TriggerRule.NONE_FAILED,
                on_source=True,
                fan_in=read.job in upstreams.fan_in,
            )
            continue
        if read.job not in first_gates:  # a key without data for these days
            continue
        windows = reader.links[read.job].windows
        if windows is not None and not windows.latest:  # the upstream job needs all its ticks
            gate = first_gates[read.job]
            ticks = read.of_window
            if gate.fan_in and gate.rule is TriggerRule.ALL_DONE:  # it also omits a key that failed further upstream
                ticks = tuple(at for at in ticks if state_of(table, *read.job, at) is not TickState.FOLLOWED_FAILED)
            yield replace(gate, ticks_ms=ticks, disabled=None)  # None insists on a run
