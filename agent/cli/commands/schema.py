"""`prime schema`: JSON Schemas of the files of a project, and the settings by which editors find them."""

from __future__ import annotations

import json
import posixpath
from pathlib import Path, PurePath
from typing import Final

import click

from agent.cli.common import USAGE, fail, no_project
from agent.cli.lazy import Command
from agent.cli.terminal import formatting
from agent.jobspec.project_files import PRIME_FILE

FOLDER: Final = ".schemas"  # in the project
EDITOR_SETTINGS: Final = ".vscode/settings.json"
PATTERNS: Final = {
    "job": ["job.yaml", "this.yaml"],
    "project": ["optimus.yaml"],
    "presets": ["presets.yaml"],
    "plugin": ["plugins/*.yaml"],
    "test": ["*.test.yaml"],
    "environments": ["environments.yaml"],
}
"""The files of each kind in a project. The access file belongs to the cluster."""
_PRIME: Final = "prime"  # the kind of a prime.yaml, whose schema only such projects get
_PRIME_PATTERNS: Final = [f"/{PRIME_FILE}", f"!**/.github/**/{PRIME_FILE}"]  # the CI file has the same name


@click.command(cls=Command)
@click.argument("kind", required=False, type=click.Choice([*PATTERNS, "access", _PRIME]))
@click.option("--save", is_flag=True, help=f"Write all schemas to {FOLDER} in the project, and configure VS Code.")
def schema(kind: str | None, *, save: bool) -> None:
    """Print the JSON Schema for a file type, for editors. Default: job, which also covers this.yaml."""
    from agent.project.layout import find_folder

    if not save:
        click.echo(_text_of(kind or "job"), nl=False)
        return
    if kind is not None:
        fail(f"--save writes the schemas for all project files; omit {kind}", USAGE)
    root = find_folder(Path.cwd())
    if root is None:
        fail(no_project("."), USAGE)
    for file, text in editor_files(root).items():
        path = root / file
        if file == EDITOR_SETTINGS and path.exists():
            note_editor_settings(root)
            continue
        path.parent.mkdir(exist_ok=True)
        path.write_text(text)
        click.echo(f"wrote {path}")


def editor_files(root: Path) -> dict[str, str]:
    """Return the schemas and the settings of VS Code, by their paths in a project."""
    patterns = _patterns(root)
    return {**{_file(kind): _text_of(kind) for kind in patterns}, EDITOR_SETTINGS: _settings(patterns)}


def note_editor_settings(root: Path) -> None:
    """Print what to add to existing settings of VS Code, unless they have it. They may have comments, so they stay."""
    path = root / EDITOR_SETTINGS
    patterns = _patterns(root)
    if _file(_PRIME if _PRIME in patterns else "job") not in path.read_text(errors="replace"):
        formatting.note(f"note: {path} was left unchanged; add this to it:\n{_settings(patterns)}".rstrip())


def kind_of(path: PurePath) -> str:
    """Return the kind of a file by its name, "" if it has none."""
    if path.name == PRIME_FILE and ".github" not in path.parts:
        return _PRIME
    return next((kind for kind, patterns in PATTERNS.items() if any(map(path.match, patterns))), "")


def first_line(file: str) -> str:
    """Return the comment that names the schema of a file, if it has one. file: its path in the project."""
    kind = kind_of(PurePath(file))
    if not kind:
        return ""
    return f"# yaml-language-server: $schema={posixpath.relpath(f'/{_file(kind)}', posixpath.dirname(f'/{file}'))}\n"


def _file(kind: str) -> str:
    return f"{FOLDER}/{kind}.json"


def _patterns(root: Path) -> dict[str, list[str]]:
    from agent.project.layout import project_files

    return {**PATTERNS, _PRIME: _PRIME_PATTERNS} if PRIME_FILE in project_files(root) else PATTERNS


def _text_of(kind: str) -> str:
    from agent.schema.json_schema import schema_of
    from agent.schema.prime_file import prime_schema

    return json.dumps(prime_schema() if kind == _PRIME else schema_of(kind), indent=2) + "\n"


def _settings(patterns: dict[str, list[str]]) -> str:
    return json.dumps({"yaml.schemas": {_file(kind): names for kind, names in patterns.items()}}, indent=2) + "\n"
