"""The state that a restore rolls back, and that applying a project's files does not bring back."""

from __future__ import annotations

from typing import NamedTuple

from agent.runtable.rows.model import TableImage
from agent.runtable.ticks.held_watchers import is_held


class RolledBack(NamedTuple):
    """One kind of state, the names that have it in the restored cluster, and the command that shows it."""

    kind: str
    names: list[str]
    command: str


def rolled_back(rows: TableImage) -> list[RolledBack]:
    """Return the kinds of state that an operator must check. A kind without names may have been set later."""
    pools = [f"{name}/{pool}" for name, project in rows.projects.items() for pool in project.sizes]
    disabled = {path for path, schedule in rows.schedules.items() if schedule.off and _is_applied(rows, path)}
    for path, triggered in rows.triggered.items():
        if triggered.off and not is_held(triggered.off):
            project, _, job = path.partition("/")
            disabled.add(f"{project}/{triggered.starts.target or job}")  # users know a watcher by the job it starts
    with_state = [path for path in rows.states if _is_applied(rows, path)]
    return [
        RolledBack("partition keys", sorted(rows.partition_sets), "prime partition list"),
        RolledBack("pool size overrides", sorted(pools), "prime pool list"),
        RolledBack("disabled jobs", sorted(disabled), "prime schedule list"),
        RolledBack("job state", sorted(with_state), "prime job state JOB"),
        RolledBack("kept files", sorted(rows.kept_files), "prime files list"),
    ]


def _is_applied(rows: TableImage, path: str) -> bool:
    project, _, job = path.partition("/")
    return job in rows.jobs.get(project, ())
