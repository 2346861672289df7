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


@click.command(cls=Command)
@click.argument("kind", required=False, type=click.Choice([*PATTERNS, "access"]))
@click.option("--save", is_flag=True, help=f"Write all schemas to {FOLDER} in the project, and configure VS Code.")
def schema(kind: str | None, *, save: bool) -> None:
    """Print the JSON Schema for a file type, for editors. Default: job, which also covers this.yaml."""
    from agent.project.layout import find_folder
    from agent.schema.json_schema import text_of

    if not save:
        click.echo(text_of(kind or "job"), nl=False)
        return
    if kind is not None:
        fail(f"--save writes the schemas for all project files; omit {kind}", USAGE)
    root = find_folder(Path.cwd())
    if root is None:
        fail(no_project("."), USAGE)
    for file, text in editor_files().items():
        path = root / file
        if file == EDITOR_SETTINGS and path.exists():
            note_editor_settings(path)
            continue
        path.parent.mkdir(exist_ok=True)
        path.write_text(text)
        click.echo(f"wrote {path}")


def editor_files() -> dict[str, str]:
    """Return the schemas and the settings of VS Code, by their paths in a project."""
    from agent.schema.json_schema import text_of

    return {**{_file(kind): text_of(kind) for kind in PATTERNS}, EDITOR_SETTINGS: _settings()}


def note_editor_settings(path: Path) -> None:
    """Print what to add to existing settings of VS Code, unless they have it. They may have comments, so they stay."""
    if _file("job") not in path.read_text(errors="replace"):
        formatting.note(f"note: {path} was left unchanged; add this to it:\n{_settings()}".rstrip())


def kind_of(path: PurePath) -> str:
    """Return the kind of a file by its name, "" if it has none."""
    return next((kind for kind, patterns in PATTERNS.items() if any(map(path.match, patterns))), "")


def first_line(file: str) -> str:
    """Return the comment that names the schema of a file, if it has one. file: its path in the project."""
    kind = kind_of(PurePath(file))
    if not kind:
        return ""
    return f"# yaml-language-server: $schema={posixpath.relpath(f'/{_file(kind)}', posixpath.dirname(f'/{file}'))}\n"


def _file(kind: str) -> str:
    return f"{FOLDER}/{kind}.json"


def _settings() -> str:
    return json.dumps({"yaml.schemas": {_file(kind): names for kind, names in PATTERNS.items()}}, indent=2) + "\n"
