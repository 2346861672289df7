"""The job key `keep`: the paths that it covers, and the jobs that can use it (docs/design/kept-files.md)."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from agent.jobspec.bundle import Bundle, executor_of
from agent.jobspec.file_entries import WHOLE_PROJECT, normal_entry, place_of
from agent.jobspec.instances import tasks_of
from agent.jobspec.yaml_document import shorten
from prime._left_files import has_disposable_name

KEY: Final = "keep"
JOURNALS: Final = ("-wal", "-journal", ".wal")  # the endings of the files that belong to a SQLite or DuckDB database


def kept_path(text: str) -> str:
    """Return a path without needless slashes and dots. Raises ValueError if nothing can be kept there."""
    path = place_of(normal_entry(text)) or WHOLE_PROJECT
    if name := next(filter(has_disposable_name, path.split("/")), ""):
        raise ValueError(f"{shorten(name)} is never kept, because prime treats it as temporary; use another name")
    return path


def covers(entries: Iterable[str], path: str) -> bool:
    """Return whether a path is one of these entries, lies below one, or is the journal of one."""
    return any(
        entry in (WHOLE_PROJECT, path) or path.startswith(f"{entry}/") or path in journals_of(entry)
        for entry in entries
    )


def journals_of(path: str) -> tuple[str, ...]:
    """Return the paths that belong to a file if it is a database."""
    return tuple(path + ending for ending in JOURNALS)


def overlaps(entries: Iterable[str], path: str) -> bool:
    """Return whether some entries cover a path, or anything below it."""
    return any(covers([entry], path) or covers([path], entry) for entry in entries)


def why_unable_to_keep(bundle: Bundle) -> str:
    """Return why a job cannot set `keep`, or "" if it can."""
    job = bundle.job
    if job.partitions or job.partition:
        return "the members of a partitioned job would overwrite each other's files"
    if job.workdir:
        return "the new files of `workdir: shared` are scratch for one run"
    plugins = ((task, bundle.plugins[task.name]) for task in tasks_of(job).values())
    scripts = [task for task, plugin in plugins if plugin.is_shell or plugin.origin == "python"]
    if not scripts:
        return "only shell and Python tasks can keep files, and this job has none"
    if any(executor_of(bundle, task) != "process" for task in scripts):
        return "only tasks that run as processes can keep files, and this job uses a container or pod"
    return ""
