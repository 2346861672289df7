"""Jobs files: Python files that define jobs. A child process imports each, and the result is ordinary specs.

The child (`prime/_collect.py`) has the packages of the file's tasks. A job is known by the path `FILE#NAME`.
"""

from __future__ import annotations

import json
import os
import re
import shutil
import threading
import time
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from agent.jobspec.errors import Problem, Severity
from agent.jobspec.package_assets import PINS_ASSET
from agent.jobspec.project_files import PRIME_FILE, is_inline
from agent.project import children
from agent.project.children import ChildFailed
from agent.project.function_packages import PACKAGES_ASSET, UV_PROJECT, PackageFinder, Packages
from agent.project.kept_imports import Found, KeptImports
from agent.project.local_packages import MANIFEST
from agent.project.sent_files import Packed, Packer
from agent.util.text import listed

if TYPE_CHECKING:
    from agent.jobspec.jobspec import JobSpec
    from agent.project.keyword_jobs import KeywordJob

NAME: Final = re.compile(r"([^.].*_)?jobs\.py")
IMPORT_S: Final = 60.0
_IMPORTS_PRIME: Final = re.compile(r"^\ufeff?(from\s+prime\b|import\s+([\w. ]+,\s*)*prime\b)", re.MULTILINE)
_DEFINES: Final = re.compile(r"^(@prime\.job\b|prime\.(job|spec)\()", re.MULTILINE)
_PATH: Final = re.compile(r"(.*\.(?:py|zip))#[^/]*")  # also of a DAG
_NO_DATA: Final = re.compile(r"\..*|.*\.py|(job|this|.*\.test)\.yaml")
_ADD_FILES: Final = "add the missing files to the `files` argument"
_FAILURES: Final = (ChildFailed, OSError, UnicodeError)
_HOME: Final = Path(__file__).parents[2]  # of prime's packages


@dataclass(frozen=True, slots=True)
class Defined:
    """A job of a jobs file, an inline job, or a DAG. A DAG has only the first four attributes.

    Attributes:
        text: its job.yaml.
        keywords: what its author wrote.
        spec: the same as JSON, if Python defines it.
        modules: those of its functions.
        found: the data files and folders that the import of these modules has read.
        has_run: whether its tasks may read their window.
        lists_files: False if prime has chosen all its `files`, for its functions.
    """

    path: str
    line: int
    text: str
    assets: dict[str, bytes]
    keywords: KeywordJob | None = None
    spec: dict[str, Any] = field(default_factory=dict)
    modules: tuple[str, ...] = ()
    files: tuple[str, ...] = ()
    found: tuple[str, ...] = ()
    has_run: bool = True
    lists_files: bool = True

    @property
    def is_python(self) -> bool:
        """Whether a jobs file defines it."""
        return bool(self.spec)

    @property
    def name(self) -> str:
        """The name of an inline job, or of one that a jobs file defines."""
        return str(self.spec["name"]) if self.is_python else self.path.partition("#")[2]

    def problem(self, key: str, message: str, severity: Severity = Severity.ERROR, hint: str = "") -> Problem:
        """Return a problem at the job's definition. key: the job.yaml key, which locates it in an inline job."""
        if is_inline(self.path):
            return Problem(self.path, 1, 1, key, message, severity, hint=hint)
        return Problem(file_of(self.path), self.line, 1, "", f"job {self.name}: {message}", severity, hint=hint)


@dataclass(slots=True)
class Imported:
    """The result of a jobs file. With a problem it has no jobs. read: the project's files that it depends on."""

    jobs: list[Defined] = field(default_factory=list)
    problems: list[Problem] = field(default_factory=list)
    warnings: list[Problem] = field(default_factory=list)
    read: list[str] = field(default_factory=list)


@dataclass(frozen=True, slots=True)
class Inherited:
    """What the jobs of a file get from the project around it.

    Attributes:
        parents: (path, text) of the `this.yaml` files above it, nearest first.
        requirements: the `job.requirements` of its namespace.
        plugins: the templates of the project's plugins, by name.
    """

    parents: tuple[tuple[str, str], ...] = ()
    requirements: str = ""
    plugins: Mapping[str, str] = field(default_factory=dict)

    def sets(self, key: str) -> bool:
        """Return whether a config key may be inherited. This saves parsing; `merged` decides."""
        return any(key in text for _path, text in self.parents)

    def merged(self, text: str, path: str) -> JobSpec | None:
        """Return a job with what it inherits, or None if it is unreadable."""
        from agent.jobspec.files.job import parse_job

        return parse_job(text, path, self.parents).draft

    def image_errors(self, jobs: Iterable[Defined]) -> Iterator[Problem]:
        """Yield an error for each `run` that inherits an image. The job's generated text no longer shows a `run`."""
        from agent.jobspec.files.commands import inherited_images
        from agent.jobspec.files.inherit import inherit
        from agent.jobspec.yaml_document import Problems

        for job in jobs if self.sets("IMAGE") else ():
            assert job.keywords is not None
            for error in inherited_images(inherit(job.keywords.expanded, self.parents, Problems())):
                yield job.problem(error.key, error.message, hint=error.hint)


def imports_prime(text: str) -> bool:
    """Return whether a Python file imports `prime` at its top level."""
    return _IMPORTS_PRIME.search(text) is not None


def defines_jobs(text: str) -> bool:
    """Return whether a Python file looks as if it defined jobs at its top level."""
    return _DEFINES.search(text) is not None


def file_of(path: str) -> str:
    """Return the file that defines the job with this path."""
    if is_inline(path):
        return PRIME_FILE
    return found[1] if "#" in path and (found := _PATH.fullmatch(path)) else path


class Importer:
    """The importer of the jobs files of one project. It keeps each result, so it does not see later changes on disk.

    Attributes:
        results: by the name of the file.
        lines: the line that defines each job, by its path.
        kept: the results of earlier commands; None = all files are imported.
    """

    def __init__(self, root: Path, packer: Packer, kept: KeptImports | None = None) -> None:
        self._root = root
        self._packer = packer
        self._finder = PackageFinder(root, packer)
        self.kept = kept
        self._ahead: dict[object, Found | None] = {}  # by `_key`
        self._accepts_concurrent = False
        self._installing = threading.Lock()
        self._pythons: dict[object, list[str]] = {}
        self.results: dict[str, Imported] = {}
        self.lines: dict[str, int] = {}

    def read_ahead(self, files: Iterable[tuple[str, str, Inherited]], namespaces: Sequence[str]) -> None:
        """Import jobs files on all cores, for `load`. files: each one's name, text and surroundings. Raises nothing.

        `load` repeats an import that has failed, because two files can get in each other's way, as with a DuckDB file.
        A file can also define too few jobs without an error, as when it reads a cache that another one is writing.
        """
        self._accepts_concurrent = True
        pending: list[tuple[object, str, Packages]] = []
        for file, text, inherited in files:
            with suppress(*_FAILURES):
                key = _key(file, text, namespaces, packages := self._packages(file, text, inherited))
                pending += [(key, file, packages)] if self._known(key) is None else []
        if len(pending) < 2:
            return
        from concurrent.futures import ThreadPoolExecutor

        def run(key: object, file: str, packages: Packages) -> None:
            with suppress(*_FAILURES):
                found = self._import(file, packages, namespaces)
                found.was_concurrent = True
                self._ahead[key] = None if found.result["errors"] else found

        with ThreadPoolExecutor(_cores()) as pool:
            list(pool.map(lambda one: run(*one), pending))

    def _known(self, key: object) -> Found | None:
        if key not in self._ahead and self.kept is not None:
            self._ahead[key] = self.kept.get(key)
        found = self._ahead.get(key)
        if found is not None and found.was_concurrent and not self._accepts_concurrent:
            return None  # `prime dev` must not apply what `job exec` has kept of such an import
        return found

    def _import(self, file: str, packages: Packages, namespaces: Sequence[str]) -> Found:
        if "." in file.removesuffix(".py"):
            raise ChildFailed("cannot import this file; put it in the project, with no dot in its path before .py")
        with _scratch() as scratch:
            python = self._python(file, packages, scratch)
            begin_ns = time.time_ns()
            return Found(_collect(python, self._root, scratch, file, *namespaces), begin_ns)

    def load(
        self,
        file: str,
        text: str,
        namespaces: Sequence[str],
        entries: Callable[[Defined], Iterable[str]],
        inherited: Inherited | None = None,
    ) -> Imported:
        """Import a jobs file, unless that has been done. Raises nothing.

        Args:
            file, text: its name in the project, and its content.
            namespaces: the folders of all namespaces.
            entries: returns the `files` of a job, with the inherited ones.
        """
        if file not in self.results:
            result = self.results[file] = Imported(read=[*UV_PROJECT, f"{file}.lock"])
            try:
                self._load(result, file, text, namespaces, entries, inherited or Inherited())
            except _FAILURES as error:
                hint = error.hint if isinstance(error, ChildFailed) else ""
                result.problems.append(Problem(file, 1, 1, "", str(error), hint=hint))
            result.jobs = [] if result.problems else result.jobs
            self.lines.update({job.path: job.line for job in result.jobs})
        return self.results[file]

    def _load(
        self,
        result: Imported,
        file: str,
        text: str,
        namespaces: Sequence[str],
        entries: Callable[[Defined], Iterable[str]],
        inherited: Inherited,
    ) -> None:
        result.read += filter(None, [inherited.requirements])
        key = _key(file, text, namespaces, packages := self._packages(file, text, inherited))
        found = self._known(key) or self._import(file, packages, namespaces)
        if found.result["errors"] and not packages.requirements and (others := self._inherited(file, inherited)):
            key = _key(file, text, namespaces, packages := others)
            found = self._known(key) or self._import(file, packages, namespaces)
        result.read += [] if packages.are_assets else packages.texts
        result.read += [name for archive in packages.local.values() for name in archive.listing.files]
        child = found.result
        proven = len(found.importable)
        result.read += child["read"]
        hint = self._hint_for_missing(child["missing"], packages) if child.get("missing") else ""
        result.problems += [Problem(name, line, 1, "", message, hint=hint) for name, line, message in child["errors"]]
        jobs = json.loads(json.dumps(child["jobs"])) if self.kept else child["jobs"]  # `_defined` changes them
        for job in jobs:
            _drop_unread_defaults(job, inherited)
        declared = Packages() if packages.is_inherited else packages
        result.jobs = [
            _with_local_packages(_defined(file, job, declared), declared, entries, inherited) for job in jobs
        ]
        result.warnings = [Problem(file, line, 1, "", text, Severity.WARNING) for line, text in child["warnings"]]
        result.warnings += [
            Problem(file, 1, 1, "", text, Severity.WARNING) for text in (*declared.unsent, *declared.notes)
        ]
        for problem in (problem for job in result.jobs for problem in _keyword_problems(job)):
            (result.problems if problem.severity is Severity.ERROR else result.warnings).append(problem)
        if not result.problems:
            for problem in self._lacking(file, result.jobs, found, entries, packages):
                (result.problems if problem.severity is Severity.ERROR else result.warnings).append(problem)
        if self.kept is not None and (not found.state or len(found.importable) > proven):
            self.kept.put(key, None if result.problems else found)

    def _packages(self, file: str, text: str, inherited: Inherited) -> Packages:
        """Return the packages of a jobs file, in the order that `function_packages.py` describes."""
        if packages := self._finder.of_script(file, text):
            return packages
        if not inherited.requirements:
            return self._finder.of_project(file)
        if packages := self._inherited(file, inherited):
            return packages
        python = _inherited_config(file, inherited)[0].get("PYTHON", "") if inherited.sets("PYTHON") else ""
        return self._finder.of_namespace(file, inherited.requirements, python)

    def _inherited(self, file: str, inherited: Inherited) -> Packages | None:
        """Return the packages that a this.yaml gives to the tasks of a jobs file, if it gives them any."""
        if not inherited.sets("REQUIREMENTS"):
            return None
        config, files = _inherited_config(file, inherited)
        return self._finder.inherited(file, config, files) if _installed(config) else None

    def _hint_for_missing(self, module: str, packages: Packages) -> str:
        """Return what to do about a module that the import has not found."""
        own_modules = "import your own modules by their path from the project folder"
        if packages.requirements == PINS_ASSET:
            return f"add its package to the lock file, outside any development group, or {own_modules}"
        if packages.requirements not in ("", PACKAGES_ASSET, MANIFEST):
            return f"add its package to {packages.requirements}, or {own_modules}"
        if not packages.requirements and (unused := self._finder.unused_file()):
            place = f"under `job` in an entry of `namespaces` in {self._packer.project_file}"
            return f"to install the packages in {unused}, add `requirements: {unused}` {place}"
        block = f'\n    # /// script\n    # dependencies = ["{module}"]\n    # ///'
        in_file = f"{own_modules}, or declare the package in the jobs file:{block}"
        if (self._root / MANIFEST).is_file():
            in_project = "to use a package or workspace member, add it to the dependencies of the root pyproject.toml"
            return f"{in_project}; {in_file}"
        return in_file

    def _python(self, file: str, packages: Packages, scratch: Path) -> list[str]:
        """Return the command of an interpreter that has these packages, and no others."""
        key = packages.key
        with self._installing:
            if key in self._pythons:
                return self._pythons[key]
            (scratch / "in").mkdir()
            for name, text in packages.texts.items():
                (path := scratch / "in" / name).parent.mkdir(parents=True, exist_ok=True)
                path.write_text(text, "utf-8")
            children.copy_files(self._packer, file, packages.local, scratch / "in")
            try:
                python = children.interpreter(scratch, packages.config)
            except ChildFailed:
                if packages.unsent:
                    raise ChildFailed("; ".join(packages.unsent)) from None
                raise
            if not Path(python[0]).is_relative_to(scratch):  # it is there if the user has no cache
                self._pythons[key] = python
            return python

    def _lacking(
        self,
        file: str,
        jobs: Sequence[Defined],
        found: Found,
        entries: Callable[[Defined], Iterable[str]],
        packages: Packages,
    ) -> Iterator[Problem]:
        """Yield a problem for each module that needs files which the task of a job does not get.

        If the task gets all that the import has read, that is enough. Else the module is imported from its files.
        """
        enough: dict[str, list[set[str]]] = {}  # by module: entries with which it can be imported
        failed: set[str] = set()
        read = {name for name in found.result["read"] if (self._root / name).exists()}
        for job in sorted(jobs, key=lambda job: len(job.files)):
            unknown = (module for module in job.modules if module not in failed)
            modules = [one for one in unknown if not any(some <= {*job.files} for some in enough.get(one, ()))]
            if not modules:
                continue
            packed, messages = self._packer.pack(job.path, entries(job))
            if messages or (job.files and not packed):
                continue  # the checks of the job report it
            sent = {name for archive in packed.values() for name in archive.listing.files} | job.assets.keys()
            for module in modules:
                if not read <= sent and (error := self._import_error(module, job, packed, found, packages)):
                    failed.add(module)
                    yield Problem(file, job.line, 1, "", f"the task could not import {module}: {error}; {_ADD_FILES}")
                else:
                    enough.setdefault(module, []).append({*job.files})
            if failed.isdisjoint(modules) and (unsent := [name for name in job.found if self._is_unsent(name, sent)]):
                message = f"job {job.name}: the import reads {listed(unsent, 5)}, which the task will not have"
                yield Problem(file, job.line, 1, "", f"{message}; {_ADD_FILES}", Severity.WARNING)

    def _import_error(
        self, module: str, job: Defined, packed: Mapping[str, Packed], found: Found, packages: Packages
    ) -> str:
        """Return why a module cannot be imported from the files of a job's task; "" = it can."""
        proof = " ".join((module, *(archive.digest for archive in packed.values())))
        if proof not in found.importable:
            with _scratch() as scratch:
                children.copy_files(self._packer, job.path, packed, folder := scratch / "task")
                if errors := _collect(self._python(job.path, packages, scratch), folder, scratch, module)["errors"]:
                    return str(errors[0][2]).replace(f"{folder}/", "")
            found.importable.append(proof)
        return ""

    def _is_unsent(self, name: str, sent: Collection[str]) -> bool:
        """Return whether a task lacks a file, or all data files below a folder that has some."""
        path = self._root / name
        if not path.is_dir():
            return path.is_file() and name not in sent
        data = [f"{name}/{one.name}" for one in path.iterdir() if one.is_file() and not _NO_DATA.fullmatch(one.name)]
        return bool(data) and not any(one in sent for one in data)


def _key(file: str, text: str, namespaces: Sequence[str], packages: Packages) -> object:
    """Return what decides the result of an import, beside the variables and the files that it reads."""
    return file, text, tuple(namespaces), packages.key


def _inherited_config(file: str, inherited: Inherited) -> tuple[Mapping[str, str], Sequence[str]]:
    """Return the config and the `files` that a function in a jobs file would inherit."""
    job = inherited.merged(as_yaml({"version": 3, "name": "any", "task": {"name": "python"}}), file)
    return ({}, ()) if job is None else (job.task.config, job.files or ())


def _installed(config: Mapping[str, Any]) -> str:
    """Return the file whose packages a task with this config installs, or ""."""
    return "" if str(config.get("INSTALL")).lower() == "false" else str(config.get("REQUIREMENTS", ""))


def _cores() -> int:
    own = getattr(os, "sched_getaffinity", None)  # only Linux has it
    return len(own(0)) if own else os.cpu_count() or 1


@contextmanager
def _scratch() -> Iterator[Path]:
    """Yield a temporary folder for a child."""
    import tempfile

    with tempfile.TemporaryDirectory(prefix="prime-jobs-") as name:
        # Another process may be compiling prime. Its temporary files disappear when it renames them.
        temporary = shutil.ignore_patterns("*.pyc.*")
        shutil.copytree(_HOME / "prime", Path(name, "lib", "prime"), ignore=temporary)  # without the packages beside it
        yield Path(name).resolve()


def _collect(python: Sequence[str], folder: Path, scratch: Path, *arguments: str) -> Any:
    """Run `prime._collect` in a folder, and return its result. Raises ChildFailed, OSError."""
    result = scratch / "result.json"
    path = os.pathsep.join(map(str, (scratch / "lib", folder, folder / "src")))
    start = "import sys; sys.path[:] = filter(None, sys.path); from prime._collect import main; main(*sys.argv[1:])"
    command = [*python, "-c", start, str(result), *arguments]
    variables = children.own_variables() | {"PYTHONPATH": path}
    return children.result_of(command, folder, variables, result, IMPORT_S, "move slow work into a job's function")


def as_yaml(spec: Mapping[str, Any]) -> str:
    """Return the text of a job with these keys."""
    from agent.project.keyword_jobs import escaped_for_yaml

    return escaped_for_yaml("".join(f"{key}: {json.dumps(value, ensure_ascii=False)}\n" for key, value in spec.items()))


def _drop_unread_defaults(job: dict[str, Any], inherited: Inherited) -> None:
    """Remove each `template_default` that no template needs. It can be today's date, or a token of the caller.

    A template that asks `index .params "NAME"` can do without a value, and keeps its meaning.
    """
    params = job["spec"].get("params")
    if not (job["modules"] and isinstance(params, dict)):
        return
    text = json.dumps([{**job["spec"], "description": ""}, job["assets"], repr(inherited.parents)])
    text += json.dumps([templates for plugin, templates in inherited.plugins.items() if plugin in text])
    needed = {*re.findall(r"(?<!\w)\.params\.(\w+)", text)} - {*re.findall(r'\.params +\\+"(\w+)', text)}
    for name, param in params.items():
        if isinstance(param, dict) and name not in needed:
            param.pop("template_default", None)


def _configs(spec: Mapping[str, Any]) -> list[dict[str, Any]]:
    tasks = spec["steps"].values() if "steps" in spec else [spec["task"]]
    return [task["config"] for task in tasks if isinstance(task.get("config"), dict)]


def _with_local_packages(
    job: Defined, packages: Packages, entries: Callable[[Defined], Iterable[str]], inherited: Inherited
) -> Defined:
    """Add local packages to the `files` of a job that installs them, unless the job lists their files itself."""
    if not packages.local or not job.modules:
        return job
    configs: Sequence[Mapping[str, Any]] = _configs(job.spec)
    if inherited.sets("INSTALL") and (merged := inherited.merged(job.text, job.path)):
        configs = [task.config for task in merged.steps or (merged.task,)]
    if packages.requirements not in map(_installed, configs):
        return job
    sent = [entry for entry in entries(job) if entry == "." or not entry.startswith(".")]
    missing = [path for path in packages.local if not any(map(Path(path, MANIFEST).is_relative_to, sent))]
    partly_inherited = {str(above) for entry in sent if entry not in job.files for above in Path(entry).parents}
    missing = [path for path in missing if path not in partly_inherited]  # adding these would be an overlap
    files = [*job.files, *missing]
    files = [one for one in files if one.startswith("./") or {*map(str, Path(one).parents)}.isdisjoint(missing)]
    spec = {**job.spec, "files": files}  # without the entries inside a package, because entries must not overlap
    keywords = _keywords_of(spec)
    return replace(job, spec=spec, keywords=keywords, text=keywords.text, files=tuple(files))


def _keywords_of(spec: Mapping[str, Any]) -> KeywordJob:
    from agent.project.keyword_jobs import KeywordJob  # slow to import

    return KeywordJob.of_json(spec)


def _keyword_problems(job: Defined) -> Iterator[Problem]:
    assert job.keywords is not None
    for problem in job.keywords.problems.listed():
        yield job.problem("", f"{problem.key}: {problem.message}", problem.severity, problem.hint)


def _defined(file: str, job: dict[str, Any], packages: Packages) -> Defined:
    """Return a job of the child's result, with the files and packages of its functions."""
    spec = job["spec"]
    assets = job["assets"]
    configs = _configs(spec) if job["modules"] else []
    needed: Collection[str] = job["files"]
    if packages.requirements and (configs := [config for config in configs if "REQUIREMENTS" not in config]):
        for config in configs:
            config["REQUIREMENTS"] = packages.requirements
        assets |= packages.texts if packages.are_assets else {}
        needed = [*needed, *(() if packages.are_assets else packages.texts)]
    lists_files = "files" in spec
    own = spec.get("files", [])
    own = [*map(str, own)] if isinstance(own, list) else [str(own)]
    covering = [entry for entry in own if entry == "." or not entry.startswith(".")]
    files = [*own, *(path for path in needed if not any(map(Path(path).is_relative_to, covering)))]
    if files:
        spec["files"] = files
    keywords = _keywords_of(spec)
    return Defined(
        path=f"{file}#{spec['name'].replace('/', '_')}",
        line=job["line"],
        spec=spec,
        keywords=keywords,
        text=keywords.text,
        assets={path: text.encode() for path, text in sorted(assets.items())},
        modules=tuple(job["modules"]),
        files=tuple(files),
        found=tuple(job["found"]),
        has_run=job["has_run"],
        lists_files=lists_files,
    )
