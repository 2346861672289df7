"""What a tick of a repair or backfill takes from its upstream jobs. The plan and the leader use the same rules."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Sequence
from typing import Final

from msgspec.structs import replace

from agent.jobspec.reads import Read, Reader, reads
from agent.leader.repairs.goal_ticks import TickInputs
from agent.lineage.builds import newest_tick
from agent.runtable.rows.gate_rows import GateKind, GatePlan, TriggerRule
from agent.runtable.rows.tick_rows import WROTE, TickState
from agent.runtable.runs.gates import TICKS_MAX
from agent.runtable.table import Table
from agent.service.submit.gates import INLINE_TICKS_MAX, Upstreams, gates_at
from agent.util.timestamps import moment

_TRIED: Final = WROTE | {
    *(TickState.FAILED, TickState.FAILED_ELSEWHERE, TickState.MARKED_FAILED),
    *(TickState.LOST, TickState.CANCELLED, TickState.OVERLAP_CANCELLED),
}  # of a build's ticks whose runs have ended, and may have written


async def inputs_at(table: Table, upstreams: Upstreams, tick_ms: int, *, backfill: bool) -> TickInputs:
    """Return the inputs of a tick. Raises Refusal, ValueError."""
    reader = upstreams.reader
    gates = await gates_at(upstreams, moment(tick_ms), strict=False, scheduled=True)
    of_jobs = [gate for gate in gates if gate.kind is GateKind.TICKS]
    if sum(len(gate.ticks_ms) for gate in of_jobs) > INLINE_TICKS_MAX:
        found = await asyncio.to_thread(reads, reader, tick_ms, TICKS_MAX)
    else:
        found = reads(reader, tick_ms, TICKS_MAX)
    built = _built(table, reader, of_jobs, backfill=backfill)
    return TickInputs(gates, found, (*of_jobs, *built, *(_loaded(reader, found, of_jobs) if backfill else ())), reader)


def _built(table: Table, reader: Reader, gates: Sequence[GatePlan], *, backfill: bool) -> Iterator[GatePlan]:
    """Yield a gate for the newest tick of each build that has run, because a new run reads what that one has left.

    A backfill needs the first run of a build that has had none.
    """
    for gate in gates:
        key = gate.project, gate.job
        if key not in reader.builds or not reader.links[key].strict:
            continue
        timeline = reader.links[key].timeline
        if (tick_ms := newest_tick(table, key, timeline, _TRIED)) is not None:
            yield replace(gate, ticks_ms=(tick_ms,))
        elif backfill and (tick_ms := timeline.latest_ms(table.rows.time_ms)) is not None:
            yield replace(gate, ticks_ms=(tick_ms,), disabled=None)


def _loaded(reader: Reader, found: Sequence[Read], gates: Sequence[GatePlan]) -> Iterator[GatePlan]:
    """Yield gates that need a run of each tick with a part of a tick's data.

    A scheduled run does without ticks from before the upstream's schedule began. A backfill is made of such ticks.
    """
    of_jobs = {(gate.project, gate.job): gate for gate in reversed(gates)}
    if reader.own.latest:
        return
    for read in found:
        if not read.direct:
            yield GatePlan(
                GateKind.TICKS, *read.job, ticks_ms=read.awaited, rule=TriggerRule.NONE_FAILED, on_source=True
            )
        elif (above := reader.links[read.job].windows) is not None and not above.latest:
            yield replace(of_jobs[read.job], ticks_ms=read.of_window, disabled=None)
