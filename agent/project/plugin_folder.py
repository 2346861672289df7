"""The folder `plugins` of a project, read from disk."""

from __future__ import annotations

import os
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING

from agent.jobspec.errors import Problem
from agent.project.disk import Reader
from agent.project.layout import PLUGINS
from agent.project.sent_files import LEFTOVER

if TYPE_CHECKING:
    from agent.jobspec.files.plugin import Plugin


@dataclass(slots=True)
class PluginFolder:
    """The content of the folder.

    Attributes:
        valid: the plugins without errors, by name.
        broken: the likely names of the others.
        texts: (path, text) of each plugin, with the content of its `programs`.
    """

    valid: dict[str, Plugin] = field(default_factory=dict)
    broken: set[str] = field(default_factory=set)
    texts: list[tuple[str, str]] = field(default_factory=list)
    programs: list[Path] = field(default_factory=list)


def _with_programs(folder: Reader, text: str, programs: list[Path]) -> str:
    """Return the text of a plugin with its programs, which are in the folder of its name. Adds to `programs`."""
    from agent.jobspec.files.plugin_programs import listed_programs, with_programs

    name, paths = listed_programs(text)
    files = {path: folder.root / PLUGINS / name / path for path in paths}
    found = {path: file for path, file in files.items() if os.path.lexists(file)}
    programs += found.values()
    return with_programs(text, {path: folder.read(file) for path, file in found.items()})


def read_plugins(folder: Reader, *, shared: bool) -> PluginFolder:
    """Return the plugins of a project, and add their problems. shared: the folder also has plugins of Airflow."""
    from agent.migrations.old_plugins import load_plugin

    names: dict[str, str] = {}
    base = folder.root / PLUGINS
    found = PluginFolder()
    if not base.is_dir():
        folder.warn_of_almost(folder.root, PLUGINS)
        return found
    try:
        paths = sorted(base.iterdir())
    except OSError as error:
        folder.not_listed(error)
        return found
    if shared:
        paths = [path for path in paths if path.name.startswith("optimus-plugin-")]
    for path in paths:
        if path.match("*.[yY]*[mM][lL].txt"):
            folder.ignore(path, f"is ignored; rename it to {path.stem}")
        if not path.match("*.[yY]*[mM][lL]") or LEFTOVER.fullmatch(path.name):
            continue
        name = folder.name(path)
        text = folder.read(path)
        text = _with_programs(folder, text, found.programs)
        found.texts.append((name, text))
        if not text and any(problem.file == name for problem in folder.problems):  # it cannot be read
            continue
        plugin, problems = load_plugin(text, name)
        folder.problems += problems
        if plugin is None:
            continue
        if plugin.name in names:
            message = f"plugin {plugin.name} is also defined in {names[plugin.name]}; keep one"
            folder.problems.append(Problem(name, 1, 1, "name", message))
        names[plugin.name] = name
        found.valid[plugin.name] = plugin
    valid = set(names.values())
    for file, text in found.texts:
        if file not in valid:
            found.broken.add(likely_name(text) or Path(file).stem.removeprefix("optimus-plugin-"))
    found.broken -= found.valid.keys()
    return found


def likely_name(text: str) -> str:
    """Return the name that a job or plugin with errors seems to have, "" if it has none."""
    for line in text.splitlines():
        if line.startswith("name:"):
            return line.removeprefix("name:").partition(" #")[0].strip().strip("'\"")
    return ""
