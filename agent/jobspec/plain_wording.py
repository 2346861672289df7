"""Which jobs are described without ticks and windows (docs/concepts.md#plain-wording)."""

from __future__ import annotations

from agent.jobspec.jobspec import JobSpec, WindowSpec
from agent.jobspec.timing.window import NO_TRUNCATION


def hides_ticks(job: JobSpec) -> bool:
    """Return whether output about a job avoids ticks and windows, because the job has no use for them."""
    zone = job.task.window.location if job.task.window else ""  # `timezone` sets it, even without a window
    return bool(job.feeds) or job.task.window == WindowSpec(truncate_to=NO_TRUNCATION, location=zone)
