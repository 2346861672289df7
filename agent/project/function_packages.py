"""The packages of a jobs file. Its import at apply and its functions' tasks install them from the same files.

The first of these sources decides: the file's script block, its namespace's `job.requirements`, and the project's
pyproject.toml. An inherited REQUIREMENTS outranks `job.requirements`. A shell command's `requirements` is read in the
same way as `job.requirements`.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from posixpath import basename, dirname, join, normpath
from typing import Any, Final

from agent.jobspec.package_assets import PINS_ASSET, PIPENV, POETRY
from agent.project.children import ChildFailed
from agent.project.local_packages import MANIFEST, local_packages, parent_workspace
from agent.project.manifest_edits import with_static_version, without_required_uv
from agent.project.sent_files import Packed, Packer
from agent.util.encoding import NotUtf8, utf8_text

PACKAGES_ASSET: Final = "prime-packages.py"  # has the block `# /// script` of the jobs file
UV_LOCK: Final = "uv.lock"
UV_PROJECT: Final = (MANIFEST, UV_LOCK, "uv.toml")
USUAL_FILES: Final = ("requirements.txt", "poetry.lock", "Pipfile.lock")
_OWN_PACKAGE: Final = re.compile(r"""(?i)["'](prime[-_.](?:client|engine))(?![\w.-])[^"'@]*["']""")  # without a URL
_OWN_REQUIREMENT: Final = re.compile(r"(?im)^\s*(prime(?:[-_.](?:client|engine))?)(?![\w.-])[^@\n]*$")
_BLOCK: Final = re.compile(r"^# /// script\n(?:#(?: .*)?\n)*?# ///$", re.MULTILINE)  # PEP 723
_INCLUDED: Final = re.compile(r"(?m)^\s*(?:-r|-c|--requirement|--constraint)[ =]*([^\s#]+)")
_LOCATION: Final = re.compile(  # what a line installs from: a path, a URL or a package's name
    r"(?m)^\s*(?P<before>(?:-e|--editable|-f|--find-links)[ =]*|[\w.-]+\s*@\s*)?(?:file:)?(?P<text>[\w.][^\s#;\[]*)"
)
_ARCHIVES: Final = (".whl", ".tar.gz", ".zip")
_NOT_REQUIREMENTS: Final = re.compile(r"Pipfile|pdm\.lock|(?!pylock\.).*\.(toml|py|cfg|ya?ml|json)")
_ANY_PYTHON: Final = ">=3.10"  # as every task has
_MOVE_INSIDE: Final = "move it into the project, or build it with `uv build --wheel -o wheels` and `uv add` the wheel"
_NAME_EXPORT: Final = "name the exported file instead"
_FROM_AGENT: Final = "remove it, because tasks get `prime` from the agent"


@dataclass(frozen=True, slots=True)
class Packages:
    """The packages of a jobs file.

    Attributes:
        requirements: the config REQUIREMENTS.
        texts: the files that declare the packages, by path in `in/`.
        local: the archives of the local packages, by entry.
        unsent: a message for each local package that cannot be uploaded.
        notes: further warnings.
        python: the config PYTHON for the import.
        is_inherited: jobs get these packages from a this.yaml, so only the import needs them from here.
        edited: what a shell command gets in place of some of `texts`.
    """

    requirements: str = ""
    texts: Mapping[str, str] = field(default_factory=dict)
    local: Mapping[str, Packed] = field(default_factory=dict)
    unsent: Sequence[str] = ()
    notes: Sequence[str] = ()
    python: str = ""
    is_inherited: bool = False
    edited: Mapping[str, str] = field(default_factory=dict)

    @property
    def are_assets(self) -> bool:
        """Whether prime has generated `texts`, which therefore are not files of the project."""
        return self.requirements in (PACKAGES_ASSET, PINS_ASSET)

    @property
    def config(self) -> dict[str, str]:
        """The config that installs them."""
        values = {"REQUIREMENTS": self.requirements, "PYTHON": self.python}
        return {key: value for key, value in values.items() if value}

    @property
    def key(self) -> tuple[object, ...]:
        """A value that is equal for packages that give the same environment."""
        digests = tuple(archive.digest for archive in self.local.values())
        return self.requirements, self.python, tuple(self.texts.items()), digests


class PackageFinder:
    """Reads the declarations of packages in a project. Its methods raise ChildFailed, OSError and UnicodeError.

    Attributes:
        consulted: the files that it has looked for so far, and the local packages.
    """

    def __init__(self, root: Path, packer: Packer) -> None:
        self._root = root
        self._packer = packer
        self.consulted: dict[str, None] = {}

    def of_script(self, file: str, text: str) -> Packages | None:
        """Return the packages in the script block of a jobs file, or None if it has no block."""
        text = text.replace("\r\n", "\n")
        if block := _BLOCK.search(text):
            document = _declaration(file, "\n".join(line[2:] for line in block[0].splitlines()[1:-1]))
            lock = {f"{PACKAGES_ASSET}.lock": text for text in self._texts(f"{file}.lock").values()}
            return self._of_uv(file, document, PACKAGES_ASSET, {PACKAGES_ASSET: f"{block[0]}\n", **lock})
        if re.search(r"(?m)^# /// script$", text):
            raise ChildFailed("the `# /// script` block is not closed; begin each line with `# `, and add `# ///`")
        return None

    def of_project(self, file: str) -> Packages:
        """Return the packages in the pyproject.toml beside the project file."""
        project = self._texts(*UV_PROJECT)
        if re.search(r"(?m)^\s*\[project\]", project.get(MANIFEST, "")):
            document = _declaration(MANIFEST, project[MANIFEST])
            declared = document.get("project", document)
            needs_python = declared.get("requires-python", _ANY_PYTHON) != _ANY_PYTHON
            if needs_python or declared.get("dependencies") or declared.get("dynamic"):  # else no index is needed
                return self._of_uv(file, document, MANIFEST, project)
        return Packages()

    def of_namespace(self, file: str, path: str, python: str) -> Packages:
        """Return the packages in the file that `job.requirements` names."""
        if not (self._root / path).is_file():
            hint = f"correct `job.requirements` in {self._packer.project_file}; the path is relative to that file"
            raise ChildFailed(f"the requirements file {path} does not exist", hint=hint)
        if path in UV_PROJECT:
            return self._of_own_project(file)
        return self._of_file(file, path, python)

    def of_command(self, path: str) -> Packages:
        """Return the packages in the file that a shell command's `requirements` names."""
        name = basename(path)
        if not self._exists(path):
            wrong = "is a folder" if (self._root / path).is_dir() else "does not exist"
            hint = f"name a requirements file or lock file, by its path from {self._packer.project_file}"
            raise ChildFailed(f"{path} {wrong}", hint=hint)
        if name in (MANIFEST, UV_LOCK):
            packages = self._of_uv_project(dirname(path))
        elif _NOT_REQUIREMENTS.fullmatch(name):
            hint = f"name a requirements file, pylock.toml, {MANIFEST}, {UV_LOCK}, {POETRY} or {PIPENV}"
            raise ChildFailed(f"cannot install packages from {path}", hint=hint)
        else:
            packages = self._of_file("", path, "")
        if obstacles := (*packages.unsent, *packages.notes):
            raise ChildFailed("; ".join(obstacles))
        return packages

    def _of_uv_project(self, folder: str) -> Packages:
        """Return the packages of the pyproject.toml in a folder, unless a task would get different ones."""
        manifest, lock, settings = (join(folder, name) for name in UV_PROJECT)
        texts = {manifest: self._read(manifest), **self._texts(lock, settings)}
        document = _declaration(manifest, texts[manifest])
        for other in () if lock in texts else (join(folder, name) for name in (POETRY, "pdm.lock")):
            if self._exists(other):
                hint = f"name {other} instead" if other.endswith(POETRY) else f"run `pdm export`, and {_NAME_EXPORT}"
                raise ChildFailed(f"installing {manifest} would ignore the versions in {other}", hint=hint)
        if workspace := parent_workspace(self._root / folder):
            where = os.path.relpath(workspace / MANIFEST, self._root)
            hint = f"run `uv export --no-dev --no-emit-project -o requirements.txt` in its folder, and {_NAME_EXPORT}"
            raise ChildFailed(f"{manifest} is only a member of the uv workspace in {where}", hint=hint)
        project = document.get("project", {} if "[tool.uv.workspace]" in texts[manifest] else None)
        if not isinstance(project, dict):
            hint = f"name a requirements file, or {POETRY} for a Poetry project"
            raise ChildFailed(f"{manifest} has no [project] table", hint=hint)
        dynamic = project.get("dynamic") or ()
        if "dependencies" in dynamic:
            hint = "name the requirements file that lists them"
            raise ChildFailed(f"{manifest} has dynamic dependencies", hint=hint)
        installable = texts[manifest]
        if "version" in dynamic and lock not in texts:
            installable = with_static_version(installable)
            if installable == texts[manifest]:
                raise ChildFailed(f"{manifest} has a dynamic version and no lock file", hint="run `uv lock`")
        installable = without_required_uv(installable)
        edited = {manifest: installable} if installable != texts[manifest] else {}
        return replace(self._of_uv("", document, manifest, texts), edited=edited)

    def _of_file(self, file: str, path: str, python: str) -> Packages:
        """Return the packages in a requirements file, or in a lock file of Pipenv or Poetry."""
        from agent.project import lock_files

        if basename(path) == PIPENV:
            return self._of_pins(path, lock_files.pipenv_assets(self._read(path)), python)
        if basename(path) == POETRY:
            pyproject = self._read(join(dirname(path), MANIFEST))
            return self._of_pins(path, lock_files.poetry_assets(self._read(path), pyproject), python)
        texts, paths = self._requirement_files(path)
        _reject_own_packages(texts)
        local, unsent = self._pack_local(file, paths)
        return Packages(path, texts | self._texts("uv.toml"), local, unsent, python=python)

    def inherited(self, file: str, config: Mapping[str, str], entries: Iterable[str]) -> Packages:
        """Return the packages of an inherited REQUIREMENTS, which names a file among the inherited `files`."""
        local, unsent = self._packer.pack(file, entries)
        return Packages(config["REQUIREMENTS"], {}, local, unsent, python=config.get("PYTHON", ""), is_inherited=True)

    def unused_file(self) -> str:
        """Return the file in which the project seems to declare its packages for another tool, or ""."""
        return next((name for name in USUAL_FILES if (self._root / name).is_file()), "")

    def _of_own_project(self, file: str) -> Packages:
        packages = self.of_project(file)
        if not packages.requirements:
            hint = "for a Poetry project, name poetry.lock in `job.requirements`"
            raise ChildFailed(f"{MANIFEST} has no dependencies in a [project] table", hint=hint)
        return packages

    def _of_pins(self, path: str, assets: Mapping[str, str], python: str) -> Packages:
        _reject_own_packages({path: assets[PINS_ASSET]})
        return Packages(PINS_ASSET, assets, python=python)

    def _of_uv(self, file: str, document: Mapping[str, Any], name: str, texts: Mapping[str, str]) -> Packages:
        """Return the packages that a pyproject.toml or a script block declares, including the local ones."""
        folder = dirname(name)
        try:
            paths = local_packages(self._root / folder, document, is_locked=join(folder, UV_LOCK) in texts)
        except AttributeError, TypeError:  # a value has the wrong type, which uv reports with its line
            paths = []
        paths = [normpath(join(folder, path)) for path in paths]
        notes = list(_unpublished(document, texts, name))
        if name == MANIFEST and (workspace := parent_workspace(self._root)):
            notes.append(
                f"this project is a member of the uv workspace in {workspace}, but tasks ignore that workspace's lock "
                f"file and settings, so package versions may differ; move {self._packer.project_file} to the "
                "workspace's root, or run "
                "`uv export --no-dev --no-emit-project -o requirements.txt` and name that file in `job.requirements`"
            )
        return Packages(name, texts, *self._pack_local(file, paths), notes)

    def _pack_local(self, file: str, paths: Sequence[str]) -> tuple[dict[str, Packed], list[str]]:
        outside = [path for path in paths if path.startswith(("..", "/"))]
        inside = [path for path in paths if path not in outside]
        self.consulted |= dict.fromkeys(inside)
        local, messages = self._packer.pack(file, inside)
        messages += [f"{path}: the path is outside the project; {_MOVE_INSIDE}" for path in outside]
        return local, [f"cannot upload the local package {text}" for text in messages]

    def _requirement_files(self, first: str) -> tuple[dict[str, str], list[str]]:
        """Return a requirements file and those that it includes, by path, and the local packages that they name."""
        texts: dict[str, str] = {}
        local: dict[str, None] = {}
        pending = [first]
        while pending:
            path = pending.pop(0)
            if path in texts:
                continue
            if path.startswith(("..", "/")):
                raise ChildFailed(f"{first} includes {path}, which is outside the project", hint="copy it inside")
            texts[path] = self._read(path)
            included = (name for name in _INCLUDED.findall(texts[path]) if "://" not in name)
            pending += [normpath(join(dirname(path), name)) for name in included]
            local |= dict.fromkeys(map(normpath, self._local_paths(texts[path])))
        if "." in local:
            hint = "list its dependencies instead; prime uploads the modules that your jobs import"
            raise ChildFailed(f"{first} installs the project itself", hint=hint)
        return texts, list(local)

    def _local_paths(self, requirements: str) -> Iterator[str]:
        """Yield the paths that a requirements file installs from. As in pip, a plain word is a package's name."""
        for found in _LOCATION.finditer(requirements):
            text = found["text"]
            may_be_path = found["before"] or "/" in text or text.endswith(_ARCHIVES)
            if text.startswith(".") or (may_be_path and os.path.exists(self._root / text)):  # noqa: PTH110  never raises
                yield text

    def _texts(self, *names: str) -> dict[str, str]:
        return {name: self._read(name) for name in names if self._exists(name)}

    def _exists(self, path: str) -> bool:
        self.consulted[path] = None
        return (self._root / path).is_file()

    def _read(self, path: str) -> str:
        """Return the text of a file."""
        self.consulted[path] = None
        try:
            return utf8_text((self._root / path).read_bytes(), path).replace("\r\n", "\n")
        except OSError as error:
            raise ChildFailed(f"cannot read {path}, which the packages need: {error.strerror}") from None
        except NotUtf8 as error:
            raise ChildFailed(str(error)) from None


def _declaration(file: str, declaration: str) -> Mapping[str, Any]:
    """Return the keys of a declaration of packages in TOML. Raises ChildFailed, also if it requires `prime`."""
    import tomllib

    try:
        document = tomllib.loads(declaration)
    except tomllib.TOMLDecodeError as error:
        raise ChildFailed(f"the packages in {file} are not valid TOML: {error}") from error
    declared: Mapping[str, Any] = document.get("project", document)
    required = declared.get("dependencies", ()) if isinstance(declared, dict) else ()  # uv reports a wrong type
    if isinstance(required, list) and any(re.match(r"(?i)\s*prime(?![\w.-])", str(one)) for one in required):
        why = "that name belongs to an unrelated project on PyPI"
        raise ChildFailed(f"{file} requires the prime package, but {why}", hint=_FROM_AGENT)
    return document


def _unpublished(document: Mapping[str, Any], texts: Mapping[str, str], name: str) -> Iterator[str]:
    """Warn if one of prime's own packages would come from PyPI, where anyone can register a name."""
    tools = document.get("tool")
    may_name_source = (isinstance(tools, dict) and "uv" in tools) or "uv.toml" in map(basename, texts)
    if not may_name_source and (found := _OWN_PACKAGE.search(texts[name])):
        yield f"the dependency {found[1]} is not published on PyPI, so anyone could claim that name; {_FROM_AGENT}"


def _reject_own_packages(texts: Mapping[str, str]) -> None:
    for path, text in texts.items():
        if found := _OWN_REQUIREMENT.search(text):
            raise ChildFailed(f"{path} requires {found[1]}, but prime is not published on PyPI", hint=_FROM_AGENT)
