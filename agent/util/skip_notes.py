"""The summary of the steps that `when` has skipped in many runs, which both the CLI and the agents write."""

from __future__ import annotations

from collections.abc import Mapping


def conditional_skips(runs_by_step: Mapping[tuple[str, str], int]) -> list[str]:
    """Return one line per job. runs_by_step: how many runs skipped each step, keyed by job and step."""
    by_job: dict[str, list[str]] = {}
    for (job, step), runs in sorted(runs_by_step.items()):
        by_job.setdefault(job, []).append(f"{step} in {runs} run{'' if runs == 1 else 's'}")
    return [f"{job}: `when` skipped {', '.join(steps)}" for job, steps in by_job.items()]
