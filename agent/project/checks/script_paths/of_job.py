"""Collects the paths in everything that a job runs."""

from __future__ import annotations

import ast
import posixpath
import re
from collections.abc import Collection, Iterator, Mapping, Sequence
from functools import lru_cache
from typing import Final

from agent.jobspec.checks.mistakes.job_code import ACTION, JobCode
from agent.jobspec.checks.mistakes.script_files import parts_of
from agent.jobspec.checks.mistakes.script_parts import Part
from agent.jobspec.checks.script_reads import parsed_python
from agent.jobspec.environment import env_of
from agent.jobspec.files.plugin import SHELL
from agent.jobspec.instances import written_instances
from agent.jobspec.jobspec import HookSpec, JobSpec, TaskSpec
from agent.jobspec.shell.shebang import is_shell_script
from agent.project.checks.script_paths.python import add_python_paths
from agent.project.checks.script_paths.settings import settings_read_by
from agent.project.checks.script_paths.shell import add_shell_paths
from agent.project.checks.script_paths.uses import UNKNOWN, PathUses

SCRIPT_PLUGINS: Final = (SHELL.name, "python")
_PRINTS_PARAM: Final = re.compile(r"\{\{-?\s*(?:shellQuote\s+)?\.params\.(\w+)\s*(?:\|\s*shellQuote\s*)?-?\}\}")
_parsed = lru_cache(maxsize=128)(parsed_python)  # many jobs share their scripts


def paths_used_by(code: JobCode, archives: Sequence[bytes]) -> PathUses:
    """Return the paths in a job's shell and Python code. Containers are skipped, because an image has its own files."""
    return paths_used_in(script_instances(code.job), code, archives)


def script_instances(job: JobSpec) -> list[TaskSpec | HookSpec]:
    """Return a job's shell and Python tasks, steps and hooks."""
    return [one for _place, one in written_instances(job) if one.name in SCRIPT_PLUGINS]


def paths_used_in(instances: Sequence[TaskSpec | HookSpec], code: JobCode, archives: Sequence[bytes]) -> PathUses:
    """Return the paths in the code of some of a job's instances."""
    uses = PathUses()
    for instance in instances:
        _add_instance(uses, code, instance, {})
    if archives and (settings := settings_read_by(uses, archives)):  # the first pass found the config files
        for instance in instances:
            _add_instance(uses, code, instance, settings)
    return uses


def _add_instance(uses: PathUses, code: JobCode, instance: TaskSpec | HookSpec, settings: Mapping[str, str]) -> None:
    uses.leaves_project = False  # each instance starts in its own folder
    variables = {name: _with_defaults(text, code.job) for name, text in env_of(code.job, instance).items()}
    environment = {**settings, **variables}
    config = {key: _with_defaults(text, code.job) for key, text in instance.config.items()}
    own_name, own_script = code.own_script(instance, config)
    if instance.name == "python" and (script := config.get("FILE", "").strip()).endswith(".py"):
        uses.add([script])
    if arguments := config.get("ARGS"):
        add_shell_paths(uses, f"./ {arguments}", environment)
    may_run_more = bool(code.scripts.texts) or "-m" in own_script  # a script of the job, or a Python module
    if instance.name == SHELL.name and is_shell_script(own_script) and not may_run_more:
        add_shell_paths(uses, own_script, environment)
        return
    reached: dict[str, set[str]] = {}
    for part in code.parts_run_by(instance):
        reached.setdefault(part.file, set()).add(part.definition)
        uses.add(_modules_beside(part))
    statements: list[ast.stmt] = []
    for file, definitions in reached.items():
        text = own_script if file == own_name else code.scripts.texts.get(file, "")
        uses.folders.add(posixpath.dirname(file))
        if file.endswith(".py") or not is_shell_script(text):
            statements += _statements(file, text, definitions)
        elif file == own_name or file.endswith((".sh", ".bash")) or text.startswith("#!"):
            add_shell_paths(uses, text, environment)
    if statements:
        add_python_paths(uses, statements, environment)


def _with_defaults(template: str, job: JobSpec) -> str:
    """Return a template with the default of each param that it prints, and UNKNOWN for every other action."""

    def value(action: re.Match[str]) -> str:
        printed = _PRINTS_PARAM.fullmatch(action[0])
        param = job.params.get(printed[1]) if printed else None
        return param.default if param and param.default else UNKNOWN

    return ACTION.sub(value, template)


def _modules_beside(part: Part) -> Iterator[str]:
    """Yield the modules that Python would find in a script's own folder.

    Those in `src` are usually installed, unless the script names `src` itself, as in `python -m src.main`.
    """
    if folder := posixpath.dirname(part.file):
        return (path for path in part.imports if path.startswith(f"{folder}/"))
    imports_src = "src.py" in part.imports
    return (path for path in part.imports if imports_src or not path.startswith("src/"))


def _statements(file: str, text: str, reached: Collection[str]) -> Iterator[ast.stmt]:
    """Yield a module's statements, without the functions and classes that the job never calls."""
    if (tree := _parsed(text)) is not None:
        unused = {part.definition for part in parts_of(file, text) if part.definition not in reached}
        yield from (statement for statement in tree.body if getattr(statement, "name", None) not in unused)
