"""The agent labels that a restored cluster's jobs need. A rebuilt server has new labels, so they could run nowhere."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Collection
from functools import cache

from agent.jobspec.files.pools import labels_of, of_step
from agent.migrations.blobs import load_job
from agent.runtable.rows.model import TableImage, policy_of


def needed_labels(rows: TableImage, load: Callable[[str], bytes], lacking: Collection[str]) -> dict[str, list[str]]:
    """Return each label, as NAME=VALUE, with the jobs whose spec or policy demands it.

    load: returns a blob. lacking: the blobs that it does not have.
    """

    @cache  # the members of a family share their spec
    def of_spec(digest: str) -> set[tuple[str, str]]:
        job = load_job(load(digest)).job
        scheduler = job.metadata.scheduler
        schedulers = [of_step(scheduler, step) for step in job.steps or ()] or [scheduler]
        return {label for one in schedulers for label in labels_of(one)}

    needed = defaultdict[str, set[str]](set)
    for project, jobs in rows.jobs.items():
        for name, row in jobs.items():
            own = set() if row.spec in lacking else of_spec(row.spec)
            policy = policy_of(rows, project, row.namespace)
            for label, value in own.union(policy.agents if policy else ()):
                needed[f"{label}={value}"].add(f"{project}/{row.family or name}")
    return {label: sorted(jobs) for label, jobs in sorted(needed.items())}
