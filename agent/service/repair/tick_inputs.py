"""What a tick of a repair or backfill takes from its upstream jobs. The plan and the leader use the same rules."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Sequence

from msgspec.structs import replace

from agent.jobspec.data_windows import read_ticks
from agent.leader.repairs.goal_ticks import TickInputs
from agent.runtable.rows.gate_rows import GateKind, GatePlan
from agent.service.submit.gates import INLINE_TICKS_MAX, Upstreams, gates_at
from agent.util.timestamps import moment


async def inputs_at(upstreams: Upstreams, tick_ms: int, *, backfill: bool) -> TickInputs:
    """Return the inputs of a tick. upstreams: with their windows. Raises Refusal, ValueError."""
    gates = await gates_at(upstreams, moment(tick_ms), strict=False, scheduled=True)
    of_jobs = [gate for gate in gates if gate.kind is GateKind.TICKS]
    try:
        read = [upstreams.inputs((gate.project, gate.job), tick_ms, INLINE_TICKS_MAX) for gate in of_jobs]
    except ValueError:  # many ticks
        keys = [(gate.project, gate.job) for gate in of_jobs]
        read = await asyncio.to_thread(lambda: [upstreams.known_inputs(key, tick_ms) for key in keys])
    reads = tuple(replace(gate, ticks_ms=ticks) for gate, ticks in zip(of_jobs, read, strict=True))
    return TickInputs(gates, reads, (*of_jobs, *(_loaded(upstreams, reads, tick_ms) if backfill else ())))


def _loaded(upstreams: Upstreams, reads: Sequence[GatePlan], tick_ms: int) -> Iterator[GatePlan]:
    """Yield gates that need a run of each tick with a part of a tick's data.

    A scheduled run does without ticks from before the upstream's schedule began. A backfill is made of such ticks.
    """
    if upstreams.own.latest:
        return
    for gate in reads:
        above = upstreams.windows.get((gate.project, gate.job))
        if above is None or above.latest:
            continue
        bounds = read_ticks(upstreams.own, above, tick_ms)
        ticks = tuple(at for at in gate.ticks_ms if bounds is None or bounds[0] <= at <= bounds[1])
        yield replace(gate, ticks_ms=ticks, disabled=None)
