"""The shipped plugins and a project's folder: copying one into it, and not using one in place of the folder's own."""

from __future__ import annotations

import shutil
from collections.abc import Sequence
from pathlib import Path

from agent.cli import api
from agent.cli.common import REFUSED, USAGE, fail, listed, problem_view
from agent.cli.project.positions import names_by_position
from agent.client.errors import Refused, suppress_refused
from agent.jobspec.errors import Problem
from agent.jobspec.files.instance import INSTANCE_EXPECTED, INSTANCE_NAME
from agent.jobspec.files.plugin import BUILTIN
from agent.jobspec.instances import plugins_named
from agent.plugins import FILE_PREFIX, program_file, shipped, shipped_files
from agent.project.folder import Folder, FolderJob
from agent.project.layout import PLUGINS


def copy_shipped(folder: Folder, name: str, new_name: str) -> list[Path]:
    """Copy a shipped plugin into a project, and return the new files. Exits if it would replace anything."""
    if name not in shipped_files():
        fail(f"prime does not include a plugin named {name!r}; expected one of {listed(list(shipped_files()))}", USAGE)
    if not INSTANCE_NAME.fullmatch(new_name):
        fail(f"--as {new_name!r}: expected {INSTANCE_EXPECTED}", USAGE)
    if new_name in BUILTIN:
        fail(f"--as {new_name}: that plugin is built in; choose another name", USAGE)
    file = folder.root / PLUGINS / f"{FILE_PREFIX}{new_name}.yaml"
    programs = folder.root / PLUGINS / new_name
    remedy = "choose another name with --as"
    if new_name in folder.plugins:
        fail(f"the project already has a plugin named {new_name}; {remedy}", REFUSED)
    for path in (file, programs):
        if path.is_symlink() or path.exists():
            fail(f"{folder.shown(folder.name(path))} already exists; {remedy}", REFUSED)
    text = shipped_files()[name].read_text(encoding="utf-8").replace(f"\nname: {name}\n", f'\nname: "{new_name}"\n', 1)
    copies = {programs / path: program_file(path) for path in shipped()[name].programs or ()}
    try:
        for copy, original in copies.items():
            copy.parent.mkdir(parents=True, exist_ok=True)
            shutil.copyfile(original, copy)
        file.write_text(text, encoding="utf-8")
    except OSError as error:
        shutil.rmtree(programs, ignore_errors=True)
        fail(f"cannot write {error.filename or file}: {error.strerror}", USAGE)
    return [file, *copies]


def refuse_unapplied(client: api.Client, project: str, folder: Folder, jobs: Sequence[FolderJob]) -> None:
    """Raise Refused if a job would get a shipped plugin, because the folder's own of that name is not applied yet."""
    if problems := unapplied_problems(client, project, folder, jobs):
        raise Refused(422, "spec_invalid", problems[0]["message"], problems)


def unapplied_problems(
    client: api.Client, project: str, folder: Folder, jobs: Sequence[FolderJob]
) -> list[api.ProblemView]:
    """Return an error at each place where a job would get a shipped plugin instead of the folder's own."""
    own = {*folder.plugins, *folder.broken_plugins} & shipped_files().keys()
    if not own:
        return []
    with suppress_refused("unknown_project"):
        applied = client.get(("projects", project, "plugins"))["plugins"]
        own -= {one["name"] for one in applied if not one["shipped"]}
    if not own:
        return []
    problems = []
    for job in jobs:
        parsed = job.file.parsed
        if parsed.job is None:
            continue
        for key, name in plugins_named(parsed.job).items():
            if name in own:
                remedy = "fix its file and run" if name in folder.broken_plugins else "run"
                message = f"the project's own plugin {name} is not applied; {remedy} `prime plugin apply` first"
                problems.append(problem_view(Problem(*parsed.positions[key], key, message)))
    return problems


def with_plugin_advice(
    problems: Sequence[api.ProblemView], client: api.Client, folder: Folder, jobs: Sequence[FolderJob]
) -> list[api.ProblemView]:
    """Return the problems, with advice at each plugin that the folder has but the project does not have yet."""
    missing = set(folder.plugins)
    if problems and missing:
        with suppress_refused("unknown_project"):
            applied = client.get(("projects", folder.valid_project.name, "plugins"))["plugins"]
            missing -= {plugin["name"] for plugin in applied}
    positions = {position for position, plugin in names_by_position(jobs, plugins_named).items() if plugin in missing}
    remedy = "; the plugin is in plugins/, so run `prime plugin apply` first"
    return [
        {**problem, "message": problem["message"] + remedy}
        if (problem["file"], problem["key"]) in positions
        else problem
        for problem in problems
    ]
