"""Finds the jobs that earlier imports created, so that a command which is imported again does not run twice."""

from __future__ import annotations

import os
from collections import defaultdict
from collections.abc import Iterable
from contextlib import suppress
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


def repeated_lines(jobs: Iterable[Job], project: str, moved: Iterable[MovedLine]) -> list[tuple[Job, MovedLine]]:
    """Return the jobs whose command a job in another project has too, on any schedule, each with that job's line."""
    earlier = defaultdict(list)
    for line in moved:
        if line.project != project:
            earlier[_command(line.text)].append(line)
    return [(job, line) for job in jobs for line in earlier[_command(job.entry.text)]]


def disable_command(line: MovedLine) -> str:
    """Return the command that stops the job of an earlier import."""
    return printable(f"prime job disable {line.job} -p {line.project} --reason reimported")


def _command(text: str) -> str:
    try:
        return split_entry(text)[1].strip()
    except StaysInCron:  # someone has edited the comment
        return ""
