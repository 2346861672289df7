"""Checks of Python tasks that load with dlt: its settings must be sent, and runs must not share its folder."""

from __future__ import annotations

import ast
import posixpath
import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from functools import lru_cache
from pathlib import Path
from typing import Final

from agent.enums import Overlap
from agent.jobspec.check_names import Check
from agent.jobspec.file_archive import Unpacker
from agent.jobspec.jobspec import JobSpec, TaskSpec
from agent.jobspec.python_calls import Kind, step_kind
from agent.project.checks.package_files import script_paths
from agent.project.sent_files import Packed
from agent.util.python_parser import parse_python

SETTINGS: Final = ".dlt/config.toml"
_IMPORTS_DLT: Final = re.compile(rb"(?m)^[ \t]*import (?:[\w. ]+,)* *dlt\b")
_SHARED: Final = (
    "parallel runs share dlt's working directory and load each other's data; "
    'pass pipelines_dir=".tmp/dlt" to dlt.pipeline, or set `max_active_runs: 1` if the job has no for_each'
)
_FORGETS: Final = (
    "a custom dlt destination stores no state, and a relative pipelines_dir is deleted, so each run loads all rows "
    "again; keep the cursor in the job's `state`, or use an absolute pipelines_dir with `max_active_runs: 1`"
)


def dlt_warnings(
    job: JobSpec, task: TaskSpec, archives: Collection[Packed], assets: Mapping[str, bytes], bases: Mapping[str, Path]
) -> Iterator[tuple[str, str]]:
    """Yield each finding about a `python` task or step, after the name of its check ("" for a plain warning).

    Args:
        task: with the default config of its plugin.
        bases: the folders at which entries of `files` start, by how such an entry begins.
    """
    own = {path: data for path, data in assets.items() if path.endswith(".py")}
    if not (any(_has_dlt(one.data) for one in archives) or any(map(_IMPORTS_DLT.search, own.values()))):
        return
    sources = {path: code for one in archives for path, code in _sources(one.data)} | own
    nodes = [*_reached(task, {path: _parsed(code) for path, code in sources.items()})]
    if not any(isinstance(node, ast.Name) and node.id == "dlt" for node in nodes):
        return
    if not any(SETTINGS in paths for paths in (assets, *(one.listing.files for one in archives))):
        for entry in [start + SETTINGS for start, base in bases.items() if (base / SETTINGS).is_file()][:1]:
            yield "", f"{SETTINGS} is not uploaded, so dlt uses the defaults in the code; add {entry} to `files`"
    is_alone = _runs_take_turns(job) and task.for_each is None
    if not is_alone and task.executor in ("", "process") and any(map(_shares_folder, nodes)):
        yield Check.DLT_FOLDER, _SHARED
    if not job.state and _forgets_cursor(nodes):
        yield Check.DLT_CURSOR, _FORGETS


def _runs_take_turns(job: JobSpec) -> bool:
    behavior = job.behavior
    if behavior.overlap is Overlap.ALLOW:
        return False
    return behavior.max_active_runs == 1 if behavior.max_active_runs else behavior.overlap is not None


def _forgets_cursor(nodes: Sequence[ast.AST]) -> bool:
    """Return whether an incremental load has its state only in the attempt's folder. With `end_value` it has none."""
    names = {ast.unparse(node) for node in nodes if isinstance(node, ast.Attribute)}
    keywords = {node.arg: node.value for node in nodes if isinstance(node, ast.keyword)}
    folder = keywords.get("pipelines_dir")
    is_relative = isinstance(folder, ast.Constant) and not str(folder.value).startswith("/")
    return is_relative and {"dlt.destination", "dlt.sources.incremental"} <= names and "end_value" not in keywords


def _shares_folder(node: ast.AST) -> bool:
    """Return whether a node makes a pipeline with the default working folder, which is in the user's home."""
    if not isinstance(node, ast.Call) or ast.unparse(node.func) not in ("dlt.pipeline", "dlt.run"):
        return False
    return len(node.args) < 2 and not any(one.arg in ("pipelines_dir", None) for one in node.keywords)


def _reached(task: TaskSpec, modules: Mapping[str, Sequence[ast.stmt]]) -> Iterator[ast.AST]:
    """Yield the nodes of a task's function or script, and of the top-level definitions that these name."""
    defined: dict[str, list[ast.stmt]] = {}
    for one in (one for body in modules.values() for one in body):
        target = one.targets[0] if isinstance(one, ast.Assign) else getattr(one, "target", one)
        defined.setdefault(getattr(target, "name", getattr(target, "id", "")), []).append(one)
    defined.pop("", None)
    pending = _start(task, modules, defined)
    for one in pending:  # grows in the loop
        # The decorator of a job and its arguments name other jobs, whose code it does not run.
        parts = (part for part in ast.iter_child_nodes(one) if not _is_of_prime(part))
        nodes = [node for part in parts for node in ast.walk(part)]
        names = {getattr(node, "id", getattr(node, "attr", "")) for node in nodes}
        for name in names - {node.arg for node in nodes if isinstance(node, ast.arg)}:
            pending += defined.pop(name, ())
        yield from nodes


def _is_of_prime(node: ast.AST) -> bool:
    return isinstance(node, ast.Call) and ast.unparse(node.func).removeprefix("prime.") in ("job", "step")


def _start(
    task: TaskSpec, modules: Mapping[str, Sequence[ast.stmt]], defined: Mapping[str, Sequence[ast.stmt]]
) -> list[ast.stmt]:
    step = step_kind(task.config)
    file = task.config.get("FILE", "").strip()
    if step.kind is not Kind.OTHER:
        return [*defined.get(step.function.partition(":")[2], ())] if step.kind is Kind.FUNCTION else []
    return [one for path in script_paths(file) for one in modules.get(posixpath.normpath(path), ())]


def _sources(archive: bytes) -> Iterator[tuple[str, bytes]]:
    return Unpacker.of(archive).files(lambda path: path.endswith(".py"))


@lru_cache(maxsize=16)  # many jobs share their files
def _has_dlt(archive: bytes) -> bool:
    return any(_IMPORTS_DLT.search(code) for _path, code in _sources(archive))


@lru_cache(maxsize=256)
def _parsed(code: bytes) -> list[ast.stmt]:
    try:
        return parse_python(code).body
    except SyntaxError, ValueError, RecursionError, MemoryError:  # a template, or `python_syntax.py` reports it
        return []
