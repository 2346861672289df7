"""Warnings about files that the shipped tasks `python`, `sql` and `dbt` read, and that a job does not bring to them.

They are no errors, because a run can override the config. Copies of these plugins are checked too.
"""

from __future__ import annotations

import os
import posixpath
from collections.abc import Collection, Iterator, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Final

from agent.jobspec.check_names import Check
from agent.jobspec.checks.job_checks import relocate
from agent.jobspec.errors import Problem, Severity
from agent.jobspec.files.job import ParsedJob
from agent.jobspec.files.plugin import Plugin
from agent.jobspec.instances import plugin_key, plugins_named, task_path, tasks_of, written_instances
from agent.jobspec.jobspec import JobSpec
from agent.jobspec.yaml_document import nearest
from agent.plugins import shipped, with_shipped
from agent.project.checks.dlt_warnings import dlt_warnings
from agent.project.checks.package_files import lacks_packages, package_warnings
from agent.project.checks.sql_inputs import sql_file_warnings
from agent.project.dbt_parts import PROJECT_FILE, unsent_parts
from agent.project.folder import Folder, FolderJob
from agent.project.layout import ASSETS

_CHECKS: Final = "checks"


def shipped_or_copied(folder: Folder, spec: JobSpec) -> dict[str, Plugin]:
    """Return those of a job's plugins that run the programs of a shipped one, by name."""
    known = with_shipped(folder.plugins)
    names = set(plugins_named(spec).values()) - folder.broken_plugins
    return {name: known[name] for name in sorted(names) if name in known and known[name].origin}


def input_warnings(folder: Folder, job: FolderJob, parsed: ParsedJob) -> list[Problem]:
    """Return a warning for each file that an instance of a shipped plugin would not find in `in/`."""
    file = job.file
    spec = parsed.job
    if spec is None:
        return []
    checked = shipped_or_copied(folder, spec)
    if not any(_instances(spec, checked)):
        return []
    packed, errors = folder.packer.pack(file.path, spec.files or ())
    if errors:
        return []
    paths = {*file.assets, *(path for archive in packed.values() for path in archive.listing.files)}
    home = (folder.root / file.path).parent
    found = [(key, _missing(path, paths, home, folder.root)) for key, path in _not_brought(spec, checked, paths)]
    starts = {entry: folder.packer.start(file.path, entry)[0] for entry in packed}
    sent = {path: starts[entry] for entry, archive in packed.items() for path in archive.listing.files}
    requirements = _function_requirements(folder, job.namespace)
    for place, plugin, config in _instances(spec, checked):
        if requirements and plugin == "python" and lacks_packages(config, file.assets, sent):
            message = f"the script gets no packages, because `job.requirements` ({requirements}) is only for functions"
            cure = 'set REQUIREMENTS to a requirements file in `files`, or to "" if the script needs none'
            found.append((plugin_key(place), f"{message}; {cure}"))
        found += [(f"{place}.config.{key}", message) for key, message in package_warnings(plugin, config, sent)]
        if plugin == "python" and (package := _unsent_package(config, paths, (home, folder.root))):
            found.append((f"{place}.config.FILE", _missing(package, paths, home, folder.root)))
    of_sql = [name for name, plugin in checked.items() if plugin.origin == "sql"]
    named = []
    for task in tasks_of(spec).values():
        if task.name in of_sql and _has_unused_checks(checked[task.name].default_config | task.config, paths, home):
            message = f"the queries in {_CHECKS}/ do not run; move that folder into {ASSETS}/"
            key = plugin_key(task_path(task))
            named.append(Problem(file.path, 1, 1, key, message, Severity.WARNING, check=Check.IGNORED_SETTING))
        if task.name in checked and checked[task.name].origin == "python":
            whole = replace(task, config=checked[task.name].default_config | task.config)
            key = plugin_key(task_path(task))
            findings = dlt_warnings(spec, whole, packed.values(), file.assets, {"./": home, "": folder.root})
            named += [Problem(file.path, 1, 1, key, text, Severity.WARNING, check=check) for check, text in findings]
    found += [("files", message) for message in unsent_parts(folder.packer, file.path, packed)]
    named += sql_file_warnings(spec, of_sql, packed.values())
    problems = (Problem(file.path, 1, 1, key, message, Severity.WARNING) for key, message in found)
    return [relocate(problem, file.path, parsed.positions) for problem in (*problems, *named)]


def lacks_inputs(spec: JobSpec, assets: Collection[str]) -> bool:
    """Return whether a shipped plugin would read a file of a job that is not among its assets."""
    modules = (_module_of(config) for _place, plugin, config in _instances(spec, shipped()) if plugin == "python")
    return any(_not_brought(spec, shipped(), assets)) or any(modules)


def has_loose_checks(folder: Folder, job: FolderJob) -> bool:
    """Return whether a job has a folder of checks beside its assets, which can be the cause of a warning."""
    path = f"{folder.root}/{posixpath.dirname(job.file.path)}/{_CHECKS}"
    return os.path.isdir(path)  # noqa: PTH112  never raises


def _function_requirements(folder: Folder, namespace: str) -> str:
    """Return a namespace's `job.requirements`, or ""."""
    namespaces = folder.project.namespaces if folder.project is not None else ()
    return next((one.requirements for one in namespaces if one.name == namespace), "")


def _instances(spec: JobSpec, plugins: Mapping[str, Plugin]) -> Iterator[tuple[str, str, Mapping[str, str]]]:
    """Yield the place in the job's file, the plugin's origin and the config of each instance of these plugins."""
    for path, one in written_instances(spec):
        if (plugin := plugins.get(one.name)) is not None and not plugin.default_assets:  # these could be its files
            yield path, plugin.origin, plugin.default_config | one.config


def _not_brought(spec: JobSpec, plugins: Mapping[str, Plugin], paths: Collection[str]) -> Iterator[tuple[str, str]]:
    """Yield the files that instances of these plugins need and that are not in `paths`, each after its key."""
    for place, plugin, config in _instances(spec, plugins):
        for key, path in _read_by(plugin, config, paths):
            if _is_known(path) and posixpath.normpath(path) not in paths:
                yield f"{place}.config.{key}", path


def _read_by(plugin: str, config: Mapping[str, str], paths: Collection[str]) -> Iterator[tuple[str, str]]:
    """Yield the files that an instance needs, each after the config key that names it."""
    if config.get("REQUIREMENTS") and config.get("INSTALL", "true").lower() == "true":
        yield "REQUIREMENTS", config["REQUIREMENTS"]
    if plugin == "python" and not _module_of(config):
        yield "FILE", config.get("FILE") or "main.py"
    elif plugin == "sql" and not config.get("QUERY"):
        yield "FILE", config.get("FILE", "").strip() or "query.sql"
    elif plugin == "dbt":
        named = config.get("DIR", "").strip()
        if named or not any(path.partition("/")[2] == PROJECT_FILE for path in paths):
            yield "DIR", posixpath.join(named, PROJECT_FILE)


def _module_of(config: Mapping[str, str]) -> str:
    """Return the module of a FILE such as `-m etl.load`; "" if FILE names a script."""
    option, _, module = config.get("FILE", "").strip().partition(" ")
    return module.strip() if option == "-m" else ""


def _unsent_package(config: Mapping[str, str], paths: Collection[str], bases: Collection[Path]) -> str:
    """Return the file or folder of the module to run, if it is on disk and is not sent. Others may be installed."""
    if not (top := _module_of(config).partition(".")[0]):
        return ""
    places = [f"{above}{top}{suffix}" for above in ("", "src/") for suffix in ("", ".py")]
    if any(f"/{top}/" in f"/{path.removesuffix('.py')}/" for path in paths):
        return ""
    return next((place for place in places for base in bases if os.path.exists(base / place)), "")  # noqa: PTH110


def _is_known(path: str) -> bool:
    """Return whether a path is the same in every run, and below `in/`."""
    return "{{" not in path and not path.startswith("/") and ".." not in path.split("/")


def _missing(path: str, paths: Collection[str], home: Path, root: Path) -> str:
    """Return the message for a missing file, with the entry of `files` that would bring it. home: the job's folder."""
    path = posixpath.normpath(path)
    wrong = f"{path} is neither in `files` nor an asset"
    entry = path.removesuffix(f"/{PROJECT_FILE}")
    for start, base in (("./", home), ("", root)):
        if path != PROJECT_FILE and os.path.exists(base / path):  # noqa: PTH110  never raises
            templates = f", or move it into {ASSETS}/ if it is a template" if path.endswith(".sql") else ""
            return f"{wrong}; add {start}{entry} to `files`{templates}"
    similar = sorted(other for other in paths if posixpath.splitext(other)[1] == posixpath.splitext(path)[1])
    return f"{wrong}{nearest(path, similar)}" if similar else f"{wrong}; add it or its folder to `files`"


def _has_unused_checks(config: Mapping[str, str], paths: Collection[str], home: Path) -> bool:
    """Return whether the job's folder has checks beside its assets, so that a load would be committed without them."""
    if "CHECKS" in config or any(path.startswith(f"{_CHECKS}/") for path in paths):
        return False
    return any(home.glob(f"{_CHECKS}/**/*.sql"))
