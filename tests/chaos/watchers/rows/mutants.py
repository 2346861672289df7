"""Each protection of deliveries, removed in turn. The oracle must notice."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from agent.jobspec.files import implied
from agent.service.submit.runs import Prepared
from agent.worker.attempt import EndNote
from agent.worker.event_files import EventFiles
from agent.worker.file_traces import Trace
from prime._file_events import FileEvents
from prime._file_listing import File
from prime._file_patterns import Pattern
from prime._file_stalls import Stalls
from prime._open_files import OpenFiles
from prime._replaced_files import ReplacedFiles
from prime._same_files import SameFiles
from tests.chaos.mutants import Patch
from tests.chaos.watchers import functions
from tests.chaos.watchers.mutants import Mutant
from tests.chaos.watchers.rows.oracle import NEEDLESS_FAILURE, NEEDLESS_WARNING, WRONG_ROWS
from tests.chaos.watchers.rows.play import outcome_of
from tests.chaos.watchers.sources import Version

SEEDS_MAX: Final = 300  # in which each must be found
_FILE_OF: Final = functions.file_of
_SETTLED: Final = FileEvents._settled
_VERSIONS: Final = FileEvents._versions
_NOTE: Final = Trace.note


async def _always_starts(*_arguments: object, **_options: object) -> None:
    return None


async def _never_fails(*arguments: Any) -> EndNote:
    return arguments[-1]


def _without_generation(version: Version) -> File:
    return _FILE_OF(version)._replace(generation="", unchanged_since_s=max(version.modified_s, version.changed_s))


def _trusts_file_times(events: FileEvents, files: dict[bytes, File], began_s: float) -> Mapping[bytes, File]:
    old = {version: file for version, file in files.items() if began_s - file.unchanged_since_s >= events._settle_s}
    return _SETTLED(events, files, began_s) | old


def _hides_all_old_files(events: FileEvents, now_s: float) -> dict[bytes, File]:
    files = _VERSIONS(events, now_s)
    return {version: file for version, file in files.items() if file.written_s >= (events._since_s or 0)}


def _fails_after_any_move(trace: Trace, notice: Any) -> None:
    _NOTE(trace, notice)
    trace.is_changed |= trace.has_left


def _mutant(check: str, seed: int, *patches: Patch) -> Mutant:
    return Mutant(patches, check, seed, outcome_of, SEEDS_MAX)


_NO_LIMIT: Final = (implied, "_with_serial_runs", lambda job: job)
_ANY_GROWTH: Final = (Stalls, "_continues", lambda _stalls, recent, file, _now_s: file.size > recent.file.size)
_UNCHECKED_END: Final = (EventFiles, "end", _never_fails)

MUTANTS: Final = {
    "archived-resends-unnoticed": _mutant(WRONG_ROWS, 452, (ReplacedFiles, "_archived_from", lambda *_: "")),
    "followers-overlap": _mutant(WRONG_ROWS, 4, _NO_LIMIT),
    "runs-of-a-file-overlap": _mutant(WRONG_ROWS, 160, (Prepared, "_file", "")),
    "open-file-settles": _mutant(WRONG_ROWS, 1, (OpenFiles, "is_open", lambda *_arguments: False)),
    "resent-file-loaded": _mutant(WRONG_ROWS, 27, (EventFiles, "begin", _always_starts), _UNCHECKED_END),
    "end-unchecked": _mutant(WRONG_ROWS, 27, _UNCHECKED_END),
    "archiving-fails": _mutant(NEEDLESS_FAILURE, 2, (Trace, "note", _fails_after_any_move)),
    "server-clock-trusted": _mutant(NEEDLESS_FAILURE, 16, (FileEvents, "_settled", _trusts_file_times)),
    "chmod-reloads": _mutant(WRONG_ROWS, 2, (SameFiles, "_identity", lambda *_arguments: b"")),
    "archived-object-reloads": _mutant(WRONG_ROWS, 187, (SameFiles, "_possible_origins", lambda *_arguments: ())),
    "storage-class-reloads": _mutant(WRONG_ROWS, 116, (SameFiles, "_in_class", lambda *_arguments: b"")),
    "generation-ignored": _mutant(WRONG_ROWS, 46, (functions, "file_of", _without_generation)),
    "temporary-name-loaded": _mutant(WRONG_ROWS, 5, (Pattern, "temporary_name", lambda *_arguments: "")),
    "old-arrival-hidden": _mutant(WRONG_ROWS, 31, (FileEvents, "_versions", _hides_all_old_files)),
    "resend-called-stalled": _mutant(NEEDLESS_WARNING, 3, _ANY_GROWTH),
}
