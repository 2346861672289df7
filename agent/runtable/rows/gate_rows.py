"""The rows of gates: what a run waits for before its first instance starts (docs/design/reads.md#waiting)."""

from __future__ import annotations

from enum import StrEnum
from typing import Final

import msgspec

from agent.enums import OnFailure as OnFailure
from agent.enums import TriggerRule as TriggerRule
from agent.enums import WhenDisabled as WhenDisabled
from agent.runtable.rows.base_row import Count

GATE_TIMEOUT_MS: Final = 15 * 3_600_000
POKE_MS: Final = 900_000


class GateKind(StrEnum):
    """What a gate waits for."""

    RUN = "run"  # another run, by its id
    TICKS = "ticks"  # the newest runs of a job for given times (`tick_runs.py`)
    HTTP = "http"  # a GET that returns 2xx
    PAST = "past"  # the run of the tick before; always a run's first gate (`past.py`)
    ENABLED = "enabled"  # the end of the pause of its DAG; a first gate too (`paused_dags.py`)
    TIME = "time"  # the start time that was requested for it; a first gate too (`later_starts.py`)


# A run that waits at one of these has no place in its job.
FIRST_GATES: Final = frozenset({GateKind.PAST, GateKind.ENABLED, GateKind.TIME})


class GateState(StrEnum):
    """The state of a gate."""

    WAITING = "waiting"
    OPEN = "open"
    FAILED = "failed"  # ends its run as upstream_failed
    SKIPPED = "skipped"  # ends its run as skipped


class GatePlan(msgspec.Struct, array_like=True, gc=False, frozen=True):
    """What a run waits for; fixed when the run is accepted.

    Attributes:
        project, job: the job of the awaited run or ticks; of a past gate the run's own job.
        run_id: of a run gate.
        ticks_ms: of a ticks gate.
        name: of an http gate. The run's bundle has the request under this name.
        rule: evaluated over the awaited states (`trigger_rules.decide`).
        timeout_ms: how long it waits at most. None for a time gate, and for a run gate whose run has a deadline.
        every_ms: of an http gate, the time between two requests.
        replay: of a ticks gate: if this replay has created the run of a tick, its failure is final; "" = none.
        disabled: of a ticks gate: whether it waits for ticks that the schedule of the job has missed while it was
            disabled. None = it waits for a run of every tick, as replays and manual runs do.
        on_build: of a ticks gate: a later success stands for its ticks, also without `ScheduleTerms.supersedes`.
        on_source: of a ticks gate: the run reads its ticks through a build, and does without the dismissed ones.
        fan_in: the run reads all keys of the awaited member's family, and can omit this one.
        at_ms: of a time gate, when it opens.
    """

    kind: GateKind
    project: str = ""
    job: str = ""
    run_id: str = ""
    ticks_ms: tuple[Count, ...] = ()
    name: str = ""
    rule: TriggerRule = TriggerRule.ALL_SUCCESS
    on_failure: OnFailure = OnFailure.WAIT
    timeout_ms: Count | None = GATE_TIMEOUT_MS
    every_ms: Count = POKE_MS
    replay: str = ""
    disabled: WhenDisabled | None = None
    on_build: bool = False
    on_source: bool = False
    fan_in: bool = False
    at_ms: Count | None = None


class Gate(msgspec.Struct, array_like=True, gc=False):
    """A gate and its state.

    Attributes:
        since_ms: when it entered its state.
        due_ms: the deadline while it waits; None = that of the awaited run.
        timed_out: it failed at its deadline.
        next_ms: when the next request of an http gate is due.
        asked: how many requests had a response.
        message: what the last response was.
    """

    plan: GatePlan
    state: GateState = GateState.WAITING
    since_ms: Count = 0
    due_ms: Count | None = None
    timed_out: bool = False
    next_ms: Count = 0
    asked: Count = 0
    message: str = ""

    @property
    def waits(self) -> bool:
        """Whether it is still undecided."""
        return self.state is GateState.WAITING
