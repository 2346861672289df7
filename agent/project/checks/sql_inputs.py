"""Warnings about the queries that the task `sql` reads from a job's `files`. They are neither rendered nor searched.

`jobspec/checks/sql_warnings.py` has those about assets.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import Final

from agent.jobspec.check_names import Check
from agent.jobspec.checks.sql_warnings import idle_checks, sql_instances
from agent.jobspec.errors import Problem, Severity
from agent.jobspec.file_archive import Unpacker
from agent.jobspec.files.asset_parsers import sources_of
from agent.jobspec.instances import task_path, tasks_of
from agent.jobspec.jobspec import JobSpec
from agent.plugins import shipped
from agent.project.layout import ASSETS
from agent.project.sent_files import Packed

_PLUGIN: Final = "sql"
# Not `{{1,2},{3,4}}` and `{{"a"}}`, which are arrays of PostgreSQL.
_ACTION: Final = re.compile(r"\{\{-? *(?:\w+ +)*[(.$]+[A-Za-z][^{}\n]*\}\}")


def sql_file_warnings(spec: JobSpec, plugins: Collection[str], archives: Iterable[Packed]) -> Iterator[Problem]:
    """Yield the warnings of a job, which `relocate` places. plugins: the names of `sql` and its copies."""
    instances = sql_instances(spec, plugins)
    tasks = {task_path(task): task.config for task in tasks_of(spec).values()}
    loads = {one.file: tasks[one.key] for one in instances if one.key in tasks}
    if not instances:
        return
    for archive in archives:
        paths = archive.listing.files
        # A shared folder has the files of other jobs too. Only its own checks/ can be meant for this one.
        beside = tuple(
            f"{one.file.rpartition('/')[0]}/checks/"
            for one in instances
            if "CHECKS" not in tasks.get(one.key, spec.task.config)
        )
        near = [path for path in paths if path.startswith(beside) or any(one.has_in_checks(path) for one in instances)]
        yield from (_warning(message, Check.IGNORED_SETTING) for _path, message in idle_checks(instances, near))
        executed = {path for path in paths if any(one.runs(path) for one in instances)}
        for path, data in Unpacker.of(archive.data).files(executed.__contains__) if executed else ():
            if action := _ACTION.search(data.decode(errors="replace")):
                cure = f"move the file into {ASSETS}/"
                yield _warning(f"{path} is not a template, so {action[0]} is not rendered; {cure}")
            elif path in loads and _lacks_upstreams(spec, loads[path], path, data):
                cure = f"move it into {ASSETS}/, or list the jobs that write its tables under `dependencies`"
                yield _warning(f"no upstreams are inferred from {path}; {cure}")


def _warning(message: str, check: str = "") -> Problem:
    return Problem("", 1, 1, "files", message, Severity.WARNING, check=check)


def _lacks_upstreams(spec: JobSpec, config: Mapping[str, str], path: str, query: bytes) -> bool:
    """Return whether a scheduled job would wait for no other, although its query reads a table besides its own."""
    if not spec.schedule.text or spec.dependencies:
        return False
    config = {**config, "FILE": path, "DATABASE": ""}
    read = sources_of(shipped()[_PLUGIN].asset_parsers, {path: query}, config).names
    return any(name.lower() != f"sql:///{config.get('TABLE', '').lower()}" for name in read)
