"""The result of a handler, from which `apply.py` finishes the command."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from agent.runtable.runs.lifecycle import FinishedRun
from agent.runtable.table import Table


class Effect(NamedTuple):
    """What a handler has done.

    Attributes:
        code: as in `Applied`.
        changed: the runs that `apply` must update now, in order.
        id: the run, pipeline or replay that the proposer gets; "" = the run that the command names, if any.
        finished: the runs that the handler itself has ended or recorded.
    """

    code: str
    changed: Sequence[str] = ()
    id: str = ""
    finished: Sequence[FinishedRun] = ()


def recorded(table: Table, ended: FinishedRun) -> Effect:
    """Return the effect of a new record of a run that is not in the table."""
    return Effect("ok", waiters(table, ended), finished=(ended,))


def waiters(table: Table, ended: FinishedRun) -> list[str]:
    """Return the runs that may go on or end because of a run that has ended."""
    return [*table.awaiting.waiters(ended.run), *table.past.waiters(ended.run), *ended.freed]
