"""Compaction of finished runs and replays, which take most of the memory of an old table.

These rows repeat the same names, times and run templates, and decoding gives each row its own copies. A compact row is
equal to the original and has the same encoding, but shares such values with other rows. No rule can tell the
difference, so compaction needs no feature level.
"""

from __future__ import annotations

from collections.abc import Hashable
from typing import Any, Final, TypeVar

import msgspec
from msgspec.structs import replace

from agent.runtable.rows.model import FinishedRow
from agent.runtable.rows.replay_rows import Progress, Replay, ReplayJob

REMEMBERED_BYTES_MAX: Final = 16 * 1024**2  # enough for the names and templates of 10,000 jobs (P12)
_ENTRY_BYTES: Final = 100  # what a remembered value takes in addition to its encoded size

T = TypeVar("T", bound=Hashable)


class Compactor:
    """A memory of recent values, with which later rows are compacted. At its limit it forgets them and starts again."""

    def __init__(self) -> None:
        """Create a compactor that knows no values."""
        self._values: dict[Hashable, Any] = {}
        self._bytes = 0

    def finished(self, row: FinishedRow) -> FinishedRow:
        """Return the compact form of a finished run's row."""
        shared = self._shared
        return replace(
            row,
            project=shared(row.project),
            job=shared(row.job),
            scheduled_at_ms=shared(row.scheduled_at_ms),
            pipeline=row.pipeline and shared(row.pipeline),
            replay=row.replay and shared(row.replay),
            changed_index=row.index if row.changed_index == row.index else row.changed_index,  # one object for both
            batch=row.batch and shared(row.batch),
        )

    def replay(self, replay: Replay) -> Replay:
        """Return the compact form of a replay. An unfinished one is returned as it is, because each run changes it."""
        if not replay.final:
            return replay
        plan = replace(replay.plan, jobs=tuple(map(self._job, replay.plan.jobs)))
        return replace(replay, plan=plan, progress=tuple(map(self._progress, replay.progress)))

    def _job(self, job: ReplayJob) -> ReplayJob:
        shared = self._shared
        return replace(
            job,
            project=shared(job.project),
            job=shared(job.job),
            run=shared(job.run),
            bundle=shared(job.bundle),
            interval=shared(job.interval),
            location=shared(job.location),
            start_date=shared(job.start_date),
            stretches=shared(job.stretches),
            timetables=shared(job.timetables),
        )

    def _progress(self, progress: Progress) -> Progress:
        hashable = replace(progress, counts=tuple(progress.counts.items()))  # their order is part of the encoding
        known: Progress | None = self._values.get(hashable)
        if known is None:
            self._remember(hashable, progress)
        return known or progress

    def _shared(self, value: T) -> T:
        known: T | None = self._values.get(value)
        if known is not None:
            return known
        self._remember(value, value)
        return value

    def _remember(self, key: Hashable, value: object) -> None:
        if self._bytes >= REMEMBERED_BYTES_MAX:
            self._values.clear()
            self._bytes = 0
        self._values[key] = value
        self._bytes += len(msgspec.msgpack.encode(value)) + _ENTRY_BYTES
