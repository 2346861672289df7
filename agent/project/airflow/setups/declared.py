"""The packages that a repository asks for, and the versions in its lock files."""

from __future__ import annotations

import configparser
import posixpath
import re
import sys
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any, Final

from agent.project.airflow.setups import pip
from agent.project.airflow.setups.locks import LOCKS, Locked, read_lock, versions_for
from agent.project.airflow.setups.repository import is_below, joined
from agent.project.airflow.setups.scripts import index_options
from agent.project.airflow.setups.setup import Line, Setup
from agent.project.airflow.versions import AIRFLOW, is_airflow, package_name, pins_in, requirement_of
from agent.project.airflow.yaml_texts import mapping, sequence

_NO_INDEX: Final = frozenset({"git", "path", "url", "file", "workspace"})  # keys of the source of a package
_PATH_OF_IMAGE: Final = re.compile(r"(?m)^[^#\n]*(?<![^\s=\"])/\w")  # an absolute one, outside comments
_FILES: Final = r"(?!requirements-prime)[\w.-]*requirements[\w.-]*\.txt"


@dataclass
class Declared:
    """The packages that a repository asks for.

    Attributes:
        files: the file to install, and then those that it needs.
        is_one_file: uv can install them from that file as it is.
        options: the lines that name indexes, and constraints with a URL.
        entries: those of lock and constraint files.
        locked: their versions. Until `lock_for` is called, a package with several has the last one.
        paths: the wheels and folders of the repository that are installed.
        importable: the folders of the project's own package.
        sourced: the packages that a pyproject.toml takes from Git or a path. An index could have another one.
        left_out: the other requirements files, each with the lines that its Airflow may have had too.
    """

    files: list[str] = field(default_factory=list)
    is_one_file: bool = True
    requirements: list[str] = field(default_factory=list)
    options: list[str] = field(default_factory=list)
    entries: list[Locked] = field(default_factory=list)
    locked: dict[str, str] = field(default_factory=dict)
    paths: list[str] = field(default_factory=list)
    importable: list[str] = field(default_factory=list)
    sourced: list[str] = field(default_factory=list)
    left_out: dict[str, list[str]] = field(default_factory=dict)

    def add_lock(self, entries: list[Locked]) -> None:
        """Add the entries of a file."""
        self.entries += entries
        self.locked |= {entry.name: entry.version for entry in entries}

    def lock_for(self, python: str) -> None:
        """Keep the locked versions for a Python such as `3.11`; "" = that of prime."""
        self.locked = versions_for(self.entries, python or f"3.{sys.version_info.minor}")


def read_declared(setup: Setup) -> Declared:
    """Return what the set-up installs. If it names no file, the usual one beside the DAGs counts too."""
    found = Declared()
    for file in filter(None, (*map(setup.beside, ("constraints.txt", *LOCKS)), *setup.nearest(r"constraints-3.*txt"))):
        found.add_lock(read_lock(setup, file))
    pip.read_command(setup, ["install", *index_options(setup.env), *_configured(setup)], "pip's settings", ".")
    installs = list(setup.installs)
    names_file = any(line.option == "--requirement" for lines in installs for line in lines)
    must_guess_file = not (names_file or setup.has_unread_install)
    if must_guess_file and (usual := _usual_file(setup, found)):
        installs.insert(0, [Line("--requirement", usual)])
    found.is_one_file = sum(map(len, installs)) == 1
    for lines in installs:
        before, found.requirements = found.requirements, []
        _add(setup, lines, found)
        replaced = pins_in(found.requirements)  # a later command changes the version
        found.requirements[:0] = (without_version(one) if package_name(one) in replaced else one for one in before)
    for file in setup.nearest(_FILES):
        if file not in found.files:
            may_count = must_guess_file and joined(file, "..") in setup.bases
            found.left_out[file] = _public_requirements(setup, file) if may_count else []
    return found


def without_version(line: str) -> str:
    """Return a requirement that any version meets."""
    return with_version(line, "")


def with_version(line: str, version: str) -> str:
    """Return a requirement with this exact version, or with none. A path or a URL stays as it is."""
    if (found := requirement_of(line)) is None or found.url:
        return line
    extras = f"[{','.join(sorted(found.extras))}]" if found.extras else ""
    return f"{package_name(line)}{extras}{version and '=='}{version}" + (f"; {found.marker}" if found.marker else "")


def _public_requirements(setup: Setup, file: str) -> list[str]:
    lines = pip.read_file(setup, file)
    return [] if any(line.option in pip.INDEXES for line in lines) else [one.value for one in lines if not one.option]


def _configured(setup: Setup) -> Iterator[str]:
    """Yield the indexes of a pip.conf as options."""
    for file in setup.nearest(r"pip\.conf")[:1]:
        parser = configparser.ConfigParser(interpolation=None, strict=False)
        try:
            parser.read_string(setup.repository.text(file))
        except configparser.Error:
            setup.note(f"cannot read {file}; add its package indexes to the requirements")
        settings = ((f"--{key.replace('_', '-')}", urls) for part in parser.values() for key, urls in part.items())
        yield from (f"{option}={url}" for option, urls in settings if "index-url" in option for url in urls.split())


def _usual_file(setup: Setup, found: Declared) -> str:
    others = (file for file in setup.nearest(_FILES) if not re.search("dev|test", posixpath.basename(file)))
    others = (file for file in others if AIRFLOW in setup.repository.searched(file) or is_below(file, setup.dags))
    file = setup.beside("requirements.txt", "requirements/requirements.txt") or next(others, "")
    project = setup.beside("Pipfile", "pyproject.toml")
    locks_airflow = AIRFLOW in found.locked and setup.beside(*LOCKS)
    return (project or file) if locks_airflow else (file or project)


def _add(setup: Setup, lines: Iterable[Line], found: Declared) -> None:
    for option, value in lines:
        path = joined(value.partition("[")[0]) if value.startswith("./") else ""
        is_project_itself = bool(path) and is_below(setup.dags, path)
        if is_project_itself and not option:  # its code changes with each apply
            found.is_one_file = False
            setup.extras.update(re.findall(r"[\w.-]+", value.partition("[")[2]))
            _add_file(setup, joined(path, "pyproject.toml"), found)
        elif option == "--requirement" and "://" not in value:
            _add_file(setup, value, found)
        elif option == "--constraint" and "://" not in value:
            found.add_lock(read_lock(setup, value))
            found.files.append(value)
        else:
            (found.options if option else found.requirements).append(f"{option} {value}".strip())
            found.paths += filter(None, [path])


def _add_file(setup: Setup, file: str, found: Declared) -> None:
    if file in found.files:
        return
    found.files.append(file)
    if not file.endswith((".toml", "Pipfile")):
        found.is_one_file &= not _PATH_OF_IMAGE.search(setup.repository.searched(file))
        _add(setup, pip.read_file(setup, file), found)
        return
    tables = setup.repository.toml(file)
    source = joined(file, "../src")
    found.importable.append(source if setup.repository.has(source) else joined(file, ".."))
    if setup.repository.has(lock := joined(file, "../uv.lock")):
        found.files.insert(-1, lock)
    if setup.repository.has(script := joined(file, "../setup.py")):
        setup.note(f"{script} is not executed; add the packages it lists to the requirements")
    _add_project(setup, file, tables, found)


def _add_project(setup: Setup, file: str, tables: Mapping[str, Any], found: Declared) -> None:
    """Add the packages and indexes of a pyproject.toml for uv, Poetry or PDM, or of a Pipfile."""
    project = mapping(tables.get("project"))
    tools = mapping(tables.get("tool"))
    uv, poetry, pdm = (mapping(tools.get(name)) for name in ("uv", "poetry", "pdm"))
    named = mapping(poetry.get("dependencies")) | mapping(tables.get("packages"))
    lines = [*map(str, sequence(project.get("dependencies"))), *_of_table(named, found.locked)]
    needs_other_tool = any((named, poetry.get("source"), pdm.get("source")))  # uv does not read these tables
    found.is_one_file &= not needs_other_tool
    if of_groups := _of_groups(setup, tables, lines, found.locked):
        lines += of_groups
        found.is_one_file = False
    indexes = [one for table in (poetry, pdm, tables) for one in sequence(table.get("source"))]
    indexes += (one for key in ("index", "index-url", "extra-index-url") for one in sequence(uv.get(key)))
    urls = (str(one.get("url", "") if isinstance(one, dict) else one) for one in indexes)
    found.options += (f"--extra-index-url {url}" for url in urls if url and "//pypi.org/" not in url)
    sources = {package_name(name): one for name, one in (named | mapping(uv.get("sources"))).items()}
    for line in lines:
        if any(mapping(one).keys() & _NO_INDEX for one in sequence(sources.get(package_name(line)))):
            found.sourced.append(f"{package_name(line)} of {file}")
        elif requirement_of(line):
            found.requirements.append(line)
        else:
            setup.note(f"{file}: {line!r} is ignored, because it is not a valid requirement")


def _of_groups(setup: Setup, tables: Mapping[str, Any], main: list[str], locked: Mapping[str, str]) -> list[str]:
    """Return the requirements of the chosen extras and groups, and the tool itself if only a group names it."""
    poetry = mapping(mapping(tables.get("tool")).get("poetry"))
    extras = mapping(poetry.get("extras")) | mapping(mapping(tables.get("project")).get("optional-dependencies"))
    groups = dict(mapping(tables.get("dependency-groups")))
    for name, group in mapping(poetry.get("group")).items():
        groups[name] = list(_of_table(mapping(mapping(group).get("dependencies")), locked))
    lines = _chosen(extras, extras if "--all-extras" in setup.extras else setup.extras)
    lines += _chosen(groups, groups if "--all-groups" in setup.extras else setup.extras)

    def is_of_tool(line: str) -> bool:
        return package_name(line).startswith(setup.tool)

    names_tool = is_airflow if setup.tool == AIRFLOW else is_of_tool  # a provider does not decide Airflow's version
    if not any(map(names_tool, (*main, *lines))):
        lines += filter(is_of_tool, (*_chosen(extras, extras), *_chosen(groups, groups)))
    return lines


def _chosen(groups: Mapping[str, Any], names: Iterable[str]) -> list[str]:
    """Return the requirements of some groups, and of the groups that these include."""
    by_name = {package_name(name): entries for name, entries in groups.items()}
    pending = sorted(names)
    lines = []
    while pending:
        for entry in sequence(by_name.pop(package_name(pending.pop(0)), None)):
            if isinstance(entry, dict):
                pending.append(str(entry.get("include-group")))
            else:
                lines.append(str(entry))
    return lines


def _of_table(named: Mapping[str, Any], locked: Mapping[str, str]) -> Iterator[str]:
    """Yield the requirements in a table of Poetry or Pipenv. Their lock file has the versions, if there is one."""
    for name, entry in named.items():
        keys = {"version": entry} if isinstance(entry, str) else mapping(entry)
        if name != "python" and not keys.get("optional"):
            extras = ",".join(map(str, sequence(keys.get("extras"))))
            bounds = "" if package_name(name) in locked else _bounds(str(keys.get("version", "*")))
            yield f"{name}{extras and f'[{extras}]'}{bounds}" + (f"; {keys['markers']}" if "markers" in keys else "")


def _bounds(text: str) -> str:
    """Return a version of Poetry, such as `^1.2` or `~1.2`, as pip writes it."""
    if found := re.fullmatch(r"\^\s*((?:0\.)*\d+).*|~\s*(\d+(?:\.\d+)?).*", text):
        return f">={text[1:]},=={found[1] or found[2]}.*"
    return f"=={text}" if text[:1].isdigit() else "" if text == "*" else text
