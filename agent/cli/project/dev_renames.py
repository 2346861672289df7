"""Which new jobs of a folder look like applied jobs under another name, for `prime dev`."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import Final

from agent.cli import api
from agent.jobspec.files.job_dump import dump_job
from agent.jobspec.jobspec import JobSpec

LIKE: Final = 0.6  # the share of lines that the specs of like jobs have in common


def renames(client: api.Client, project: str, new: Sequence[JobSpec], gone: Collection[str]) -> dict[str, str]:
    """Return the likely new name of each applied job that has runs and is gone from the folder."""
    lines = {job.name: _lines(dump_job(job), job.name) for job in new} if gone else {}
    pairs = []
    if new:
        for old in gone:
            if client.get(("runs",), project=project, job=old, limit=1)["runs"]:
                before = _lines(client.get(("projects", project, "jobs", old))["yaml"], old)
                pairs += [(len(before & after) / len(before | after), old, name) for name, after in lines.items()]
    found: dict[str, str] = {}
    for share, old, name in sorted(pairs, reverse=True):
        if share >= LIKE and old not in found and name not in found.values():
            found[old] = name
    return found


def _lines(spec: str, name: str) -> set[str]:
    return set(spec.replace(name, "").splitlines())
