"""The uploads that unfinished runs name, which no agent deletes (docs/design/data.md#uploads)."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection

from agent.jobspec.bundle import Bundle
from agent.jobspec.file_params import files_in
from agent.runtable.rows.model import Run
from agent.store.disk_budget import Needs
from agent.store.errors import BlobError


class UploadUses:
    """The uploads in the bundles of runs. read: returns the bundle with a hash. It blocks, and raises BlobError."""

    def __init__(self, read: Callable[[str], Bundle]) -> None:
        self._read = read
        self._known: dict[str, frozenset[str]] = {}  # by bundle, only for the runs of the last call (P12)

    async def add_to(self, needs: Needs, runs: Collection[Run]) -> None:
        """Add the uploads of some runs. A run whose bundle is not on this agent may need any of its namespace."""
        digests = {run.bundle for run in runs}
        known = {digest: self._known[digest] for digest in digests & self._known.keys()}
        if unknown := digests - known.keys():
            known |= await asyncio.to_thread(self._read_all, unknown)
        self._known = known
        for run in runs:
            needs.add_uploads(run, known.get(run.bundle))

    def _read_all(self, digests: Collection[str]) -> dict[str, frozenset[str]]:
        found = {}
        for digest in digests:
            try:
                bundle = self._read(digest)
            except BlobError:
                continue
            found[digest] = frozenset(file.upload for file in files_in(bundle.job.params, bundle.params).values())
        return found
