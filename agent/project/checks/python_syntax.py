"""Syntax errors in the file that a task or hook `python` runs."""

from __future__ import annotations

import posixpath
import re
import sys
from collections.abc import Iterator, Mapping
from functools import lru_cache
from pathlib import Path
from typing import Final

from agent.jobspec.errors import Problem, Severity
from agent.jobspec.instances import written_instances
from agent.jobspec.jobspec import JobSpec
from agent.jobspec.project_files import asset_path
from agent.project.checks.package_files import script_paths
from agent.project.checks.task_inputs import shipped_or_copied
from agent.project.folder import Folder, FolderJob
from agent.util.python_parser import parse_python

_REQUIRED: Final = re.compile(rb"""requires-python\s*=\s*["'][^"'\n0-9]*3\.([0-9]{1,3})""")
_VERSION: Final = re.compile(r"3\.([0-9]{1,3})")

_Content = tuple[str | Path, bytes]  # after the name of an asset, or the path of a file


def syntax_problems(folder: Folder, job: FolderJob, spec: JobSpec, *, elsewhere: bool) -> Iterator[Problem]:
    """Yield the syntax error of each script of a job. It is a warning if the script may get a newer Python than this.

    elsewhere: the job is for an agent, whose Python is not known.
    """
    plugins = shipped_or_copied(folder, spec)
    defaults = {name: one.default_config for name, one in plugins.items() if one.origin == "python"}
    for _path, instance in written_instances(spec):
        config = defaults.get(instance.name, {}) | instance.config
        found = _script(folder, job, spec, config) if instance.name in defaults else None
        if found is None or (error := _error_in(found[1])) is None:
            continue
        _file, project = _read(folder, job, spec, config.get("REQUIREMENTS", "")) or ("", b"")
        is_local = instance.executor in ("", "process") and not elsewhere
        message = f"invalid Python {sys.version_info.major}.{sys.version_info.minor}: {error.msg}"
        is_known = is_local and instance.name not in folder.plugins  # a copy can start any Python
        if is_known and not _wants_newer(config.get("PYTHON", ""), found[1] + project):
            severity = Severity.ERROR
            remedy = "fix the syntax, or set PYTHON in the config to a newer version"
        else:
            severity = Severity.WARNING
            remedy = "fix the syntax, unless it targets a newer Python version"
        name = folder.name(found[0]) if isinstance(found[0], Path) else found[0]  # only now, because it is slow
        yield Problem(name, error.lineno or 1, error.offset or 1, "", f"{message}; {remedy}", severity)


def _script(folder: Folder, job: FolderJob, spec: JobSpec, config: Mapping[str, str]) -> _Content | None:
    """Return the file that FILE names, as a path or as a module."""
    paths = script_paths(config.get("FILE", ""))
    return next(filter(None, (_read(folder, job, spec, path) for path in paths)), None)


def _read(folder: Folder, job: FolderJob, spec: JobSpec, path: str) -> _Content | None:
    """Return a file in `in/`. None: it is missing, or a template."""
    file = job.file
    path = posixpath.normpath(path)
    if path in file.assets:
        name = asset_path(file.path, path)
        return None if b"{{" in file.assets[path] else (name, file.assets[path])
    for entry, archive in folder.packer.pack(file.path, spec.files or ())[0].items():
        if path in archive.listing.files:
            source = folder.packer.start(file.path, entry)[0] / path
            return source, source.read_bytes()
    return None


@lru_cache(maxsize=128)  # many jobs share their scripts
def _error_in(source: bytes) -> SyntaxError | None:
    try:
        parse_python(source)
    except SyntaxError as error:
        return error
    except (ValueError, RecursionError, MemoryError) as error:  # a NUL byte, or thousands of brackets
        return SyntaxError(str(error) or "the code is nested too deeply")
    return None


def _wants_newer(chosen: str, declarations: bytes) -> bool:
    """Return whether the config PYTHON, or else a `requires-python`, may name a newer Python than this one."""
    found = _VERSION.search(chosen) if chosen else _REQUIRED.search(declarations)
    return int(found[1]) > sys.version_info.minor if found else bool(chosen)
