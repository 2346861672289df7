"""Finds the jobs that earlier imports created, so that a command which is imported again does not run twice."""

from __future__ import annotations

import os
from collections.abc import Iterable, Iterator
from contextlib import suppress
from functools import cache
from pathlib import Path

from agent.cli.cron.crontab import Crontab, MovedLine, read_crontab
from agent.cli.cron.errors import CannotImport, StaysInCron
from agent.cli.cron.jobs import Job
from agent.cli.cron.report import AFTER
from agent.cli.cron.schedules import split_entry
from agent.util.text import printable


def moved_lines(crontab: Crontab, folder: Path, home: Path) -> list[MovedLine]:
    """Return the lines that were moved according to a crontab, or to the imports next to `folder` or in `home`.

    A crontab that was reinstalled from a file or by a deploy tool has lost its own record.
    """
    lines = list(crontab.moved_lines)
    for file in _import_records([folder.parent, home]):
        with suppress(OSError, CannotImport):
            lines += read_crontab(file.read_bytes()).moved_lines
    return list(dict.fromkeys(lines))


def _import_records(places: Iterable[Path]) -> list[Path]:
    """Return the AFTER file of each import in these folders.

    The commands for a switch leave the terminal in the import's folder, so imports are often nested.
    """
    waiting = [_outside_imports(place.resolve()) for place in places]
    found: set[Path] = set()
    while waiting:
        folders = {file.parent.resolve() for file in waiting.pop().glob(f"*/{AFTER}")}
        waiting += folders - found
        found |= folders
    return [folder / AFTER for folder in sorted(found)]


def _outside_imports(folder: Path) -> Path:
    """Return the nearest folder, from this one upwards, that an import did not create."""
    for candidate in (folder, *folder.parents):
        if not os.path.exists(candidate / AFTER):  # noqa: PTH110 (Path.exists raises in another user's private home)
            return candidate
    return folder


def repeat_warnings(job: Job, project: str, moved: Iterable[MovedLine]) -> Iterator[str]:
    """Yield a warning for each job in another project that has the same command, on any schedule."""
    command = _command(job.entry.text)
    for line in moved:
        if line.project != project and _command(line.text) == command:
            yield printable(
                "an earlier import has the same command, so it can run twice; if you switched to that import, "
                f"run `prime job disable {line.job} -p {line.project} --reason reimported` when you switch to this one"
            )


@cache  # every job is compared with every line
def _command(text: str) -> str:
    try:
        return split_entry(text)[1].strip()
    except StaysInCron:  # someone has edited the comment
        return ""
