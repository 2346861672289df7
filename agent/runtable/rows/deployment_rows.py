"""The rows of a project's newest deployments (docs/design/deployments.md)."""

from __future__ import annotations

from typing import Final

from agent.runtable.rows.base_row import Count, FrozenRow
from agent.util.stamps import Stamp

KEPT_PER_NAMESPACE: Final = 10  # deployments (P12)


class Deployed(FrozenRow, frozen=True):
    """The record of an apply that has changed something.

    Attributes:
        namespaces: those whose jobs or settings it changed; "" stands for the project's own settings and plugins.
        undo: hash of the blob with what it replaced. Only the service reads it (`service/jobs/undo.py`).
        jobs, variables, settings, plugins: how many of each it added, changed or deleted.
        undoes: the number of the deployment that it has rolled back; 0 = none.
        index: its log index.
    """

    stamp: Stamp
    namespaces: tuple[str, ...]
    undo: str
    jobs: Count = 0
    variables: Count = 0
    settings: Count = 0
    plugins: Count = 0
    undoes: Count = 0
    index: Count = 0


class Deployments(FrozenRow, frozen=True):
    """The deployments of a project that are among the newest of any of their namespaces, newest first."""

    records: tuple[Deployed, ...] = ()
