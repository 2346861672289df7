"""Each protection of deliveries, removed in turn. The oracle must notice."""

from __future__ import annotations

from typing import Final

from agent.jobspec.files import implied
from agent.worker.event_files import EventFiles
from prime._file_listing import File
from prime._file_patterns import Pattern
from prime._file_stalls import Departures, Stalls
from prime._file_warnings import FileWarnings
from prime._path_patterns import PathPatterns
from tests.chaos.mutants import Patch
from tests.chaos.watchers import functions
from tests.chaos.watchers.mutants import Mutant
from tests.chaos.watchers.rows.oracle import NEEDLESS_WARNING, WRONG_ROWS
from tests.chaos.watchers.rows.play import outcome_of
from tests.chaos.watchers.sources import Version

SEEDS_MAX: Final = 300  # in which each must be found
_WARN: Final = FileWarnings._warn
_FILE_OF: Final = functions.file_of


def _without_warning(removed: str) -> Patch:
    def warn(warnings: FileWarnings, kind: str, file: File, text: str) -> None:
        if kind != removed:
            _WARN(warnings, kind, file, text)

    return FileWarnings, "_warn", warn


async def _no_warnings(*_arguments: object) -> tuple[str, ...]:
    return ()


def _without_generation(version: Version) -> File:
    return _FILE_OF(version)._replace(generation="", unchanged_since_s=max(version.modified_s, version.changed_s))


def _mutant(check: str, seed: int, *patches: Patch) -> Mutant:
    return Mutant(patches, check, seed, outcome_of, SEEDS_MAX)


_UNCHECKED_START: Final = (EventFiles, "warnings", _no_warnings)
_NO_LIMIT: Final = (implied, "_with_serial_runs", lambda job: job)
_NO_EXCLUDE: Final = (Pattern, "exclusions", lambda *_arguments: PathPatterns([("nothing",)]))
_ANY_GROWTH: Final = (Stalls, "_continues", lambda _stalls, recent, file, _now_s: file.size > recent.file.size)

MUTANTS: Final = {
    "followers-overlap": _mutant(WRONG_ROWS, 19, _NO_LIMIT),
    "changes-unreported": _mutant(WRONG_ROWS, 12, _UNCHECKED_START, _without_warning("changed")),
    "start-unchecked": _mutant(WRONG_ROWS, 212, _UNCHECKED_START),
    "archive-loaded-again": _mutant(WRONG_ROWS, 7, _NO_EXCLUDE, _without_warning("moved")),
    "exclude-ignored": _mutant(NEEDLESS_WARNING, 7, _NO_EXCLUDE),
    "temporary-name-loaded": _mutant(WRONG_ROWS, 20, (Pattern, "temporary_name", lambda *_arguments: "")),
    "old-arrival-unreported": _mutant(WRONG_ROWS, 14, _without_warning("before_since")),
    "chmod-unreported": _mutant(WRONG_ROWS, 16, _without_warning("metadata")),
    "stall-unreported": _mutant(WRONG_ROWS, 9, _without_warning("stalled")),
    "archived-upload-unreported": _mutant(WRONG_ROWS, 267, (Departures, "follow", lambda *_arguments: None)),
    "resend-called-stalled": _mutant(NEEDLESS_WARNING, 13, _ANY_GROWTH),
    "generation-ignored": _mutant(WRONG_ROWS, 11, (functions, "file_of", _without_generation)),
}
