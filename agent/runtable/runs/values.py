"""Which runs of a job may work together under `behavior.one_per` (`concurrency.py`).

Two runs may if they have different values of the same param, or if neither was accepted with the key. So a run without
a value conflicts with all others, and so does one that was accepted before the key was set or changed.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from itertools import chain, takewhile
from typing import Final

from agent.runtable.rows.model import OnePer, Run
from agent.runtable.table import Table

_ALL_VALUES: Final = ""  # in place of the param of a run without a value


class TakenValues:
    """The values of some runs, which a later run must not share."""

    def __init__(self, runs: Iterable[Run]) -> None:
        """Take the values of these runs."""
        self._taken = {run.one_per for run in runs}
        self._params = set(map(_param_of, self._taken))

    def conflict_with(self, one_per: OnePer | None) -> bool:
        """Return whether a run with this value must wait."""
        if one_per is not None and (one_per in self._taken or not one_per.value_hash):
            return bool(self._taken)
        return not self._params <= {_param_of(one_per)}

    def take(self, one_per: OnePer | None) -> None:
        """Add the value of another run."""
        if one_per not in self._taken:
            self._taken.add(one_per)
            self._params.add(_param_of(one_per))


def _param_of(one_per: OnePer | None) -> str | None:
    if one_per is None:
        return None
    return one_per.param if one_per.value_hash else _ALL_VALUES


def without_conflicts(held: Iterable[Run], active: Iterable[Run]) -> Iterator[Run]:
    """Yield the held runs that conflict with no active run, and with no run before them in the queue."""
    taken = TakenValues(active)
    for run in held:
        if not taken.conflict_with(run.one_per):
            yield run
        taken.take(run.one_per)


def must_wait(table: Table, run: Run) -> bool:
    """Return whether a run that has no place yet conflicts with an active or held run of its job."""
    if run.one_per is None and not table.concurrency.has_values((run.project, run.job)):
        return False
    return TakenValues(_runs_before(table, run)).conflict_with(run.one_per)


def run_in_the_way(table: Table, run: Run) -> Run | None:
    """Return the run for which another one waits because of their values. It is an active one if there is any."""
    if not must_wait(table, run):
        return None
    conflicting = [other for other in _runs_before(table, run) if TakenValues([other]).conflict_with(run.one_per)]
    return min(conflicting, key=lambda other: (other.held, other.created_at_ms, other.id))


def _runs_before(table: Table, run: Run) -> Iterable[Run]:
    job = (run.project, run.job)
    ahead = takewhile(run.id.__ne__, table.concurrency.held(job))
    others = filter(run.id.__ne__, table.concurrency.active(job))
    return map(table.rows.runs.__getitem__, chain(others, ahead))
