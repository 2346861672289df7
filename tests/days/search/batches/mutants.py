"""Deliberate bugs in the rules for batches, by name. The search has to find each one."""

from __future__ import annotations

from typing import Final

from msgspec.structs import replace

from agent.days.reconciler.batching import Batcher
from agent.days.repair.reuse.inheritance import EarlierRuns
from agent.runtable.rows.model import InstanceState, RunState
from agent.runtable.runs import batches, gates, lifecycle
from tests.chaos.mutants import Patch

_READY_TICKS: Final = Batcher._ready_ticks
_SHARE_RESULT: Final = batches.share_result
_FINISH_PASSENGERS: Final = lifecycle._finish_passengers
_KEPT: Final = EarlierRuns.kept


async def _always(*_arguments):
    return True


async def _ready_ticks_with_holes(batcher, first, later):
    return [first, *[tick for tick_ms in later for tick in (await _READY_TICKS(batcher, first, [tick_ms]))[1:]]]


def _share_success(lead, passengers):
    _SHARE_RESULT(replace(lead, state=RunState.SUCCESS, reason=None), passengers)


def _finish_with_new_index(table, lead):
    instances = [replace(one, read_index=table.rows.index) for one in lead.instances]
    return _FINISH_PASSENGERS(table, replace(lead, instances=instances, begun_index=table.rows.index))


def _finish_with_new_time(table, lead):
    instances = [replace(one, read_ms=table.rows.time_ms) for one in lead.instances]
    return _FINISH_PASSENGERS(table, replace(lead, instances=instances, started_at_ms=table.rows.time_ms))


def _skip(table, run, task):
    if task.final:  # the run is finishing
        run.state = RunState.SKIPPED
    else:
        lifecycle.set_state(table, run, task, InstanceState.SKIPPED, None, "")


async def _kept_despite_batch(earlier, run, *arguments, **options):
    return await _KEPT(earlier, replace(run, batch=""), *arguments, **options)


BATCH_PATCHES: Final[dict[str, list[Patch]]] = {
    # forming a batch
    "a batch does not wait for its inputs": [(Batcher, "_is_settled", _always)],
    "a blocked tick does not split its batch": [(Batcher, "_ready_ticks", _ready_ticks_with_holes)],
    "a tick that is skipped upstream stays in its batch": [(gates, "would_open", lambda *_arguments: True)],
    # the shared result
    "passengers succeed although their lead fails": [(batches, "share_result", _share_success)],
    "passengers read their inputs when the batch ends": [(lifecycle, "_finish_passengers", _finish_with_new_index)],
    "passengers start when the batch ends": [(lifecycle, "_finish_passengers", _finish_with_new_time)],
    # failures
    "a skip closes a whole batch": [(lifecycle, "_fail_skipped", _skip)],
    "a failed batch's steps are reused": [(EarlierRuns, "kept", _kept_despite_batch)],
}
