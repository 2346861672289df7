"""Blobs and history that every agent has from the start. Other tests cover their replication."""

from __future__ import annotations

from collections.abc import Iterable

from agent.runtable.rows.model import Run
from agent.runtable.runs.lifecycle import FinishedRun
from agent.store.blobs import name_of
from agent.store.errors import BlobMissing
from agent.store.history.history import START, HistoryRow, Position
from agent.store.run_records import history_row


class MemoryBlobs:
    """What `service.Context` and `renderer.Renderer` ask of `agent.store.blobs.BlobStore`."""

    def __init__(self) -> None:
        self._blobs: dict[str, bytes] = {}

    def are_recent(self, digests: Iterable[str]) -> bool:
        """See BlobStore."""
        return all(map(self.has, digests))

    def put(self, data: bytes) -> str:
        """See BlobStore."""
        return self.put_all([data])[0]

    def put_all(self, blobs: Iterable[bytes], *, but_recent: bool = False) -> list[str]:
        """See BlobStore."""
        found = {name_of(data): data for data in blobs}
        self._blobs.update(found)
        return list(found)

    def has(self, digest: str) -> bool:
        """See BlobStore."""
        return digest in self._blobs

    def get(self, digest: str) -> bytes:
        """See BlobStore."""
        if digest not in self._blobs:
            raise BlobMissing(f"{digest} is not there")
        return self._blobs[digest]


class MemoryHistory:
    """What the service asks of `agent.store.history.history.History`, of the last end of each run."""

    missing = ()
    covered_index = 0

    def __init__(self) -> None:
        self._ended: dict[str, tuple[int, int, FinishedRun]] = {}

    def ended(self, index: int, finished: Iterable[FinishedRun]) -> None:
        """These have left the table."""
        self._ended |= {one.run.id: (index, place, one) for place, one in enumerate(finished)}

    def run(self, run_id: str) -> Run | None:
        """As it has ended last."""
        known = self._ended.get(run_id)
        return known[2].run if known is not None else None

    def last(self) -> Position:
        """See History; to leftovers it says that there was never a run."""
        return START

    def find(self, begin: str, _count: int) -> list[str]:
        """See History; ids are never shortened here."""
        return [begin] if begin in self._ended else []

    def find_pipelines(self, begin: str, _count: int) -> list[str]:
        """See History; ids are never shortened here."""
        return [begin] if self.runs_of(begin) else []

    def runs_of(self, pipeline: str) -> list[str]:
        """See History."""
        return sorted(run_id for run_id, (*_at, one) in self._ended.items() if one.run.pipeline == pipeline)

    def list(self, _filter: object, limit: int) -> tuple[list[HistoryRow], None]:
        """See History: the newest, of whatever kind."""
        return [
            history_row(*known) for known in sorted(self._ended.values(), key=lambda known: -known[0])[:limit]
        ], None

    def get(self, run_id: str) -> HistoryRow | None:
        """See History."""
        known = self._ended.get(run_id)
        return history_row(*known) if known is not None else None
