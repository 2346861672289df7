"""The rows of triggered jobs, which the cluster starts without ticks (docs/design/triggered.md)."""

from __future__ import annotations

from agent.runtable.rows.base_row import NEVER, Count, FrozenRow
from agent.runtable.rows.schedule_rows import Off, Starts


class Triggered(FrozenRow, frozen=True):
    """An applied job that is continuous or has `trigger.success`. The row is deleted with the job.

    Attributes:
        off: why it is disabled, or None.
        due_ms: from when it needs another run. None if no upstream job has succeeded since its last run was created.
        cause: the upstream run that has succeeded last, as `JOB/RUN`.
        run, started_ms: the last run that the cluster has created for it, and that run's scheduled time.
        obstacle: why the leader could not make a run when it last tried, or "".
        failures: how many runs of a continuous job have failed since it last succeeded or was disabled by hand.
        alarms: the failed runs that sent `failure`, which the next success resolves.
        failing_since_ms: when the first of the failures ended.
        failed_run, failed_ms: the last of them, and when it ended.
        forgiven: how many of them came before it was last enabled, and so do not count for `disable_after`.
    """

    starts: Starts
    off: Off | None = None
    due_ms: int | None = None
    cause: str = ""
    run: str = ""
    started_ms: int = NEVER
    obstacle: str = ""
    failures: Count = 0
    alarms: tuple[str, ...] = ()
    failing_since_ms: int = NEVER
    failed_run: str = ""
    failed_ms: int = NEVER
    forgiven: Count = 0
