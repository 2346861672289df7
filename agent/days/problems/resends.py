"""Finds the runs that loaded failed files after their senders had delivered them again."""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress
from typing import Final

from agent.errors import Refusal
from agent.runtable.rows.model import Origin, RunState
from agent.service.queries import Queries
from agent.service.run_labels import RunLabels
from agent.store.errors import StoreError
from agent.store.history.history import RunFilter
from agent.store.history.summaries import RunSummary
from agent.util.recent import Recent

SEARCHED_MAX: Final = 1_000  # of a job's newest successful event runs (P12)
KEPT_MAX: Final = 20_000  # paths in memory (P12)


class Resends:
    """Searches the successful runs of jobs with `trigger.files`. It reads each run's path only once."""

    def __init__(self, queries: Queries, labels: RunLabels) -> None:
        self._queries = queries
        self._labels = labels
        self._paths = Recent[str, str](KEPT_MAX)  # by run

    async def loads_since(self, project: str, job: str, since_ms: int) -> dict[str, RunSummary]:
        """Return the newest successful run for each path, among a job's runs that were created since a time."""
        successes = RunFilter(
            project=project, job=job, state=RunState.SUCCESS.value, origin=Origin.EVENT.value, since_ms=since_ms
        )
        runs = await self._queries.summaries(successes, SEARCHED_MAX)
        await self._read_paths(run.run_id for run in runs if self._paths.get(run.run_id) is None)
        return {path: run for run in reversed(runs) if (path := self._paths.get(run.run_id))}

    async def _read_paths(self, run_ids: Iterable[str]) -> None:
        runs = []
        for run_id in run_ids:
            with suppress(Refusal, StoreError):  # retention has just deleted it
                runs.append(await self._queries.run(run_id))
        for run_id, label in (await self._labels.of(runs)).items():
            if label.params is not None:  # otherwise its bundle may become available later
                self._paths.put(run_id, label.event_file or "")
