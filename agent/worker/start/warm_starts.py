"""Which attempts may share a fork server, and what it does not get of them (docs/design/tasks.md#warm-starts)."""

from __future__ import annotations

import hashlib
from collections.abc import Collection, Iterable, Mapping
from functools import lru_cache
from pathlib import PurePosixPath
from typing import Final

import msgspec

from agent.jobspec.python_calls import step_kind
from agent.jobspec.render.compile import Compiled
from agent.jobspec.render.config_names import COMPUTED
from agent.jobspec.render.launch import LABELS
from agent.plugins import shipped
from executors.base import WarmStart
from prime import _contract as names
from prime._dag_contract import DAG_FILE

DAG_SERVER: Final = "programs/airflow/warm.py"  # the programs in the bundle of a run can be of an earlier release
SERVER: Final = "programs/warm.py"
_OF_ONE_TASK: Final = COMPUTED | {LABELS, names.DAG_ROLE, names.DAG_INDEX, names.PARAMS_JSON}
_OF_ONE_CALL: Final = _OF_ONE_TASK | {names.CALL, names.VALUES, names.STORE, names.IMPORTS}
_OF_ONE_QUERY: Final = _OF_ONE_TASK | {
    *("QUERY", "FILE", "CHECKS", "TABLE", "DATABASE", "DIALECT", "SPLIT", "TRANSACTION", "CONNECT_ARGS", "KEEP_PERCENT")
}
_OWN_FILES: Final = (".env", ".secret")


def warm_start(
    project: str, namespace: str, compiled: Compiled, variables: Collection[str], command: Collection[str] = ()
) -> WarmStart | None:
    """Return the terms of an attempt's warm start; None = it starts cold. variables: the names of all that it gets."""
    config = {**compiled.environment, **compiled.secrets}
    if config.get(names.WARM_START, "").strip().lower() not in ("", "true"):
        return None
    if names.WORKDIR in variables:  # a server can only move its paths from one attempt's directory to another's
        return None
    if DAG_SERVER in compiled.programs:
        files = sorted({*_OWN_FILES, *compiled.files} - {DAG_FILE})  # the only asset that a server reads
        key = _hash(project, namespace, compiled.archives, _hash_of_programs(*compiled.programs.items()))
        return WarmStart(key, _own_variables(variables, config, _OF_ONE_TASK), files)
    if SERVER not in compiled.programs or not (own := _own_config(config, command)):
        return None
    declaring = _declaring(config.get("REQUIREMENTS", ""))
    packages = [(compiled.files.get(path), compiled.archives.get(path)) for path in declaring]
    has_sources = any(entry.partition("/")[0] == "src" for entry in compiled.archives)  # that changes `sys.path`
    return WarmStart(
        _hash(project, namespace, packages, has_sources, _hash_of_programs(*compiled.programs.items())),
        _own_variables(variables, config, own),
        sorted({*_OWN_FILES, names.VALUES_FOLDER, *compiled.files} - {*declaring}),
        imports=config.get(names.IMPORTS, "").split(),
    )


def _own_config(config: Mapping[str, str], command: Collection[str]) -> Collection[str]:
    """Return the config that the server of a function or of `sql` does not get; empty for any other task.

    The command must be the shipped one, because a copy would skip whatever else a project's own plugin does in it.
    """
    is_python, is_sql = (shipped()[name].version().entrypoint.script in command for name in ("python", "sql"))
    if is_python and step_kind(config).values is not None and config.get("FILE") == f"-m {names.TASK_MODULE}":
        return _OF_ONE_CALL | {name for name in config if name.startswith(names.SECRET)}
    return _OF_ONE_QUERY if is_sql else ()


def _own_variables(variables: Iterable[str], config: Mapping[str, str], own: Collection[str]) -> list[str]:
    return sorted({*variables} - (config.keys() - own) - {"PYTHONUNBUFFERED", "TZ"})  # Python reads these as it starts


@lru_cache(maxsize=128)
def _declaring(requirements: str) -> tuple[str, ...]:
    """Return the usual files that decide a task's packages. A copy notices a change of any other."""
    file = PurePosixPath(requirements)
    beside = (str(file.parent / name) for name in ("pyproject.toml", "uv.lock", "uv.toml"))
    return (*beside, *((str(file), f"{file}.lock") if requirements else ()))


@lru_cache(maxsize=8)
def _hash_of_programs(*programs: tuple[str, bytes]) -> str:
    """Return the hash of a plugin's programs. They are most of a key, and the same for nearly all attempts."""
    return _hash(programs)


def _hash(*parts: object) -> str:
    return hashlib.sha256(msgspec.msgpack.encode(parts)).hexdigest()
