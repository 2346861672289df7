"""The keys of the param index: hashes of a job's name and a term of `jobspec/param_terms.py`."""

from __future__ import annotations

import hashlib
import logging
from typing import Any, Final

import msgspec

from agent.jobspec.jobspec import ParamSpec
from agent.jobspec.param_terms import anything_at, terms_of_run
from agent.store.blobs import BlobStore
from agent.store.errors import BlobError
from agent.store.history.rows import HistoryRow
from agent.store.params.file import IndexedRun
from agent.store.run_records import run_of

log: Final = logging.getLogger(__name__)


class _Job(msgspec.Struct):
    params: dict[str, ParamSpec] = {}


class _Bundle(msgspec.Struct):
    job: _Job
    params: dict[str, Any] = {}


_decode: Final = msgspec.json.Decoder(_Bundle).decode


def key_of(job: str, term: str) -> int:
    """Return a term's key for a job. Only the name up to its first dot counts, so a family's members share keys."""
    text = f"{job.partition('.')[0]}\0{term}".encode(errors="replace")
    return int.from_bytes(hashlib.blake2b(text, digest_size=6).digest(), signed=True)


class KeyReader:
    """Finds the keys of one batch of records, and reads each bundle once.

    Attributes:
        timezones: those of the datetime params that it has read.
    """

    def __init__(self, blobs: BlobStore) -> None:
        self._blobs = blobs
        self._terms: dict[str, set[str] | None] = {"": set()}  # an imported run has no bundle
        self.timezones: set[str] = set()

    def indexed(self, row: HistoryRow) -> IndexedRun:
        """Return a record with its keys. Without its bundle, every search finds it. Raises HistoryError."""
        digest = run_of(row).bundle
        if digest not in self._terms:
            self._terms[digest] = self._read(digest)
        terms = self._terms[digest]
        keys = {key_of(row.job, term) for term in ({anything_at()} if terms is None else terms)}
        return IndexedRun(row.position, row.run_id, row.created_at_ms, keys, lacks_bundle=terms is None)

    def _read(self, digest: str) -> set[str] | None:
        try:
            bundle = _decode(self._blobs.get(digest))
        except (BlobError, msgspec.DecodeError) as error:
            log.debug("the params of a run are unknown", extra={"blob": digest, "error": str(error)})
            return None
        self.timezones.update(spec.timezone for spec in bundle.job.params.values() if spec.timezone)
        return terms_of_run(bundle.job.params, bundle.params)
