"""File params: the value that names an upload, and the place of its copy in an attempt (docs/reference/params.md)."""

from __future__ import annotations

import re
from collections.abc import Mapping
from contextlib import suppress
from typing import Annotated, Any, Final

import msgspec

from agent.jobspec.jobspec import ParamSpec, ParamType
from prime._contract import PARAMS_FOLDER

NAME_MAX: Final = 100
_EXTENSION_MAX: Final = 20
_UNSAFE: Final = re.compile(r"[^A-Za-z0-9._-]|^[.-]")


class FileValue(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The value of a file param. A request needs only `upload`, because the agent takes the rest from that upload."""

    upload: Annotated[str, msgspec.Meta(pattern=r"^[0-9a-f]{32}\Z")]
    name: str = "file"
    size: int = 0

    def plain(self) -> dict[str, Any]:
        """Return the value as a bundle stores it."""
        return {"upload": self.upload, "name": safe_name(self.name), "size": self.size}


def safe_name(name: str) -> str:
    """Return a file name that needs no quoting in a shell, a path or a header. Long names keep their extension."""
    safe = _UNSAFE.sub("_", name) or "_"
    if len(safe) <= NAME_MAX:
        return safe
    extension = re.search(rf"(\.tar)?\.[^.]{{1,{_EXTENSION_MAX}}}$", safe)
    end = extension[0] if extension else ""
    return safe[: NAME_MAX - len(end)] + end


def read(given: object) -> dict[str, Any]:
    """Return the value of a file param from an object or its JSON text. Raises ValueError."""
    with suppress(ValueError, RecursionError):
        value = msgspec.json.decode(given) if isinstance(given, str) else given
        return msgspec.convert(value, FileValue).plain()
    raise ValueError('expected a file; use `prime job run --upload NAME=FILE`, prime.File(PATH) or {"upload": ID}')


def local_value(name: str, size: int) -> dict[str, Any]:
    """Return the value for a local file, in a command that needs no agent and so uploads nothing."""
    return FileValue("0" * 32, name, size).plain()


def files_in(declared: Mapping[str, ParamSpec], values: Mapping[str, object]) -> dict[str, FileValue]:
    """Return the files among a run's params."""
    names = (name for name in values if name in declared and declared[name].type is ParamType.FILE)
    return {name: msgspec.convert(values[name], FileValue) for name in names}


def path_of(param: str, file: FileValue) -> str:
    """Return the path of a file's copy, relative to `in/`."""
    return f"{PARAMS_FOLDER}/{param}/{file.name}"


def with_paths(declared: Mapping[str, ParamSpec], values: Mapping[str, object], job_dir: str) -> Mapping[str, object]:
    """Return the params that an instance's templates read, in which each file has its absolute `path`."""
    files = files_in(declared, values)
    paths = {name: file.plain() | {"path": f"{job_dir}/in/{path_of(name, file)}"} for name, file in files.items()}
    return {**values, **paths}
