"""The unfinished runs by time of creation: an index of `Table`, so that a list costs as much as it shows."""

from __future__ import annotations

from bisect import bisect_left, insort
from collections.abc import Iterator

from agent.runtable.rows.model import Run

type Key = tuple[int, str]
"""The place of a run in every list: (created_at_ms, run id)."""

type Scope = tuple[str | None, ...]
"""What the runs of a list have in common: a state or None, then a scope as in `Listing.newest`."""


def key_of(run: Run) -> Key:
    """Return the place of a run in a list."""
    return run.created_at_ms, run.id


class Listing:
    """The keys of unfinished runs, in order: of all, of each project, namespace and job, and these by state."""

    def __init__(self) -> None:
        """Create an empty index."""
        self._lists: dict[Scope, list[Key]] = {}
        self._states: dict[str, str] = {}  # by run, the state under which it is listed

    def put(self, run: Run) -> None:
        """Add a run, or list it under its new state."""
        listed = self._states.get(run.id)
        if listed == run.state:
            return
        if listed is None:
            self._insert(None, run)
        else:
            self._delete(listed, run)
        self._insert(run.state, run)
        self._states[run.id] = run.state

    def remove(self, run: Run) -> None:
        """Remove a run."""
        self._delete(None, run)
        self._delete(self._states.pop(run.id), run)

    def set_back(self, now_ms: int) -> None:
        """List the runs that were created after a time as created at that time."""
        for keys in self._lists.values():
            first = bisect_left(keys, (now_ms, ""))
            keys[first:] = sorted([(now_ms, run_id) for _created_ms, run_id in keys[first:]])

    def _insert(self, state: str | None, run: Run) -> None:
        for scope in _scopes_of(state, run):
            insort(self._lists.setdefault(scope, []), key_of(run))

    def _delete(self, state: str | None, run: Run) -> None:
        for scope in _scopes_of(state, run):
            keys = self._lists[scope]
            del keys[bisect_left(keys, key_of(run))]
            if not keys:
                del self._lists[scope]

    def newest(
        self, *scope: str, state: str | None = None, before: Key | None = None, since_ms: int = 0
    ) -> Iterator[str]:
        """Yield the ids of runs, newest first. The table must not change meanwhile.

        Args:
            scope: nothing for all runs, else a project, a project and a job, or a project, "" and a namespace.
            state: only runs in this state.
            before: a place in the list; only older runs follow.
            since_ms: only runs created at or after this time.
        """
        keys = self._lists.get((state, *scope), [])
        end = len(keys) if before is None else bisect_left(keys, before)
        for at in range(end, bisect_left(keys, (since_ms, "")), -1):
            yield keys[at - 1][1]

    def count(self, *scope: str, since_ms: int, until_ms: int) -> int:
        """Return how many runs were created from one time up to another. scope: as for `newest`."""
        keys = self._lists.get((None, *scope), [])
        return bisect_left(keys, (until_ms, "")) - bisect_left(keys, (since_ms, ""))


def _scopes_of(state: str | None, run: Run) -> tuple[Scope, ...]:
    return (state,), (state, run.project), (state, run.project, run.job), (state, run.project, "", run.namespace)
