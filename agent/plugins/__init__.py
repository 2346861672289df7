"""The plugins that ship with prime. They are ordinary plugin files, which a project gets unless it has its own."""

from __future__ import annotations

from collections.abc import Mapping
from functools import cache
from pathlib import Path
from typing import Final

from agent.jobspec.files.plugin import Plugin, parse_plugin
from agent.jobspec.files.plugin_programs import listed_programs, with_programs

FOLDER: Final = Path(__file__).parent
FILE_PREFIX: Final = "optimus-plugin-"
_OF_REQUIREMENTS: Final = (
    *(f"programs/{name}.py" for name in ("__init__", "command_start", "environment", "packages", "uv_settings")),
    "lib/prime/_contract.py",
)


@cache
def shipped_files() -> Mapping[str, Path]:
    """Return the file of each shipped plugin, by name."""
    return {path.stem.removeprefix(FILE_PREFIX): path for path in sorted(FOLDER.glob(f"{FILE_PREFIX}*.yaml"))}


@cache
def shipped_texts() -> Mapping[str, str]:
    """Return the text of each shipped plugin, with its programs, by name."""
    return {name: _read(path) for name, path in shipped_files().items()}


@cache
def shipped() -> Mapping[str, Plugin]:
    """Return the shipped plugins by name."""
    return {name: _parse(text, shipped_files()[name]) for name, text in shipped_texts().items()}


@cache
def requirements_programs() -> dict[str, bytes]:
    """Return the programs that start a shell command with `requirements`, by path."""
    programs = {path: program_file(path).read_bytes() for path in _OF_REQUIREMENTS}
    return programs | {"lib/prime/__init__.py": b""}  # they need nothing else of that package


def with_shipped(own: Mapping[str, Plugin]) -> dict[str, Plugin]:
    """Return a project's own plugins, and the shipped ones whose names it does not use."""
    return {**shipped(), **own}


def program_file(path: str) -> Path:
    """Return the file of a shipped program. Those in `lib/` are the package `prime`, which Python tasks get."""
    return FOLDER.parents[1] / path.removeprefix("lib/") if path.startswith("lib/") else FOLDER / path


def _read(path: Path) -> str:
    text = path.read_text(encoding="utf-8")
    programs = {name: program_file(name).read_text(encoding="utf-8") for name in listed_programs(text)[1]}
    return with_programs(text, programs)


def _parse(text: str, path: Path) -> Plugin:
    plugin, problems = parse_plugin(text, path.name)
    assert plugin is not None, problems
    return plugin
