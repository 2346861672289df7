"""The facts that identify a deployment. Its record, the jobs that it stored and their runs all carry them."""

from __future__ import annotations

import msgspec


class Stamp(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """Who deployed what, and when.

    Attributes:
        number: it counts the deployments of one project, from 1.
        commit, dirty: what Git said about the project's folder; None without Git.
    """

    number: int
    by: str
    at_ms: int
    commit: str | None = None
    dirty: bool | None = None
