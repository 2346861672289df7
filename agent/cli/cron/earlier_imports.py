"""Finds the jobs that earlier imports created, so that a command which is imported again does not run twice."""

from __future__ import annotations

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


def moved_lines(crontab: Crontab, folder: Path) -> list[MovedLine]:
    """Return the lines that were moved according to a crontab, or to the imports in the folders next to `folder`.

    A crontab that was reinstalled from a file or by a deploy tool has lost its own record.
    """
    lines = list(crontab.moved_lines)
    for file in sorted(folder.parent.glob(f"*/{AFTER}")):
        with suppress(OSError, CannotImport):
            lines += read_crontab(file.read_bytes()).moved_lines
    return list(dict.fromkeys(lines))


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
