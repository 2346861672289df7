"""Jobs files: Python files that define jobs. A child process imports each, and the result is ordinary specs.

The child (`prime/_collect.py`) has the packages of the file's tasks. A job is known by the path `FILE#NAME`.
"""

from __future__ import annotations

import json
import os
import re
import shutil
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

from agent.jobspec.errors import Problem
from agent.project import children
from agent.project.children import ChildFailed
from agent.project.sent_files import Packer

NAME: Final = re.compile(r"([^.].*_)?jobs\.py")
IMPORT_S: Final = 60.0
PACKAGES_ASSET: Final = "prime-packages.py"  # has the block `# /// script` of the jobs file
_IMPORTS_PRIME: Final = re.compile(r"^\ufeff?(from\s+prime\b|import\s+([\w. ]+,\s*)*prime\b)", re.MULTILINE)
_BLOCK: Final = re.compile(r"^# /// script\n(?:#(?: .*)?\n)*?# ///$", re.MULTILINE)  # PEP 723
_ESCAPED: Final = re.compile("[\x7f-\x9f\u2028\u2029\ud800-\udfff\ufeff\ufffe\uffff]")  # JSON allows these, YAML not
_PATH: Final = re.compile(r"(.*\.(?:py|zip))#[^/]*")  # also of a DAG
_HOME: Final = Path(__file__).parents[2]  # of prime's packages


@dataclass(frozen=True, slots=True)
class Defined:
    """A job of a jobs file. text: its job.yaml. module: that of its function, "" if it has none."""

    path: str
    line: int
    text: str
    assets: dict[str, bytes]
    module: str
    files: tuple[str, ...]


@dataclass(slots=True)
class Imported:
    """The result of a jobs file. With a problem it has no jobs. read: the project's files that it depends on."""

    jobs: list[Defined] = field(default_factory=list)
    problems: list[Problem] = field(default_factory=list)
    read: list[str] = field(default_factory=list)


@dataclass(frozen=True, slots=True)
class _Packages:
    """The packages of a jobs file: the config REQUIREMENTS, and the files that declare them, by path in `in/`."""

    requirements: str = ""
    texts: Mapping[str, str] = field(default_factory=dict)

    @property
    def are_assets(self) -> bool:
        return self.requirements == PACKAGES_ASSET


def imports_prime(text: str) -> bool:
    """Return whether a Python file imports `prime` at its top level."""
    return _IMPORTS_PRIME.search(text) is not None


def file_of(path: str) -> str:
    """Return the file that defines the job with this path."""
    return found[1] if "#" in path and (found := _PATH.fullmatch(path)) else path


class Importer:
    """The importer of the jobs files of one project. It keeps each result, so it does not see later changes on disk.

    Attributes:
        results: by the name of the file.
        lines: the line that defines each job, by its path.
    """

    def __init__(self, root: Path, packer: Packer) -> None:
        self._root, self._packer = root, packer
        self._pythons: dict[tuple[str, ...], list[str]] = {}
        self.results: dict[str, Imported] = {}
        self.lines: dict[str, int] = {}

    def load(
        self, file: str, text: str, namespaces: Sequence[str], entries: Callable[[Defined], Iterable[str]]
    ) -> Imported:
        """Import a jobs file, unless that has been done. Raises nothing.

        Args:
            file, text: its name in the project, and its content.
            namespaces: the folders of all namespaces.
            entries: returns the `files` of a job, with the inherited ones.
        """
        if file not in self.results:
            import tempfile

            result = self.results[file] = Imported(read=["pyproject.toml", "uv.lock", "uv.toml", f"{file}.lock"])
            try:
                with tempfile.TemporaryDirectory(prefix="prime-jobs-") as scratch:
                    self._load(result, file, text, namespaces, entries, Path(scratch))
            except (ChildFailed, OSError, UnicodeError) as error:
                result.problems.append(Problem(file, 1, 1, "", str(error)))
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
        scratch: Path,
    ) -> None:
        if "." in file.removesuffix(".py"):
            raise ChildFailed("Python cannot import it: it must be below optimus.yaml, with no other dot in its path")
        packages = self._packages(file, text)
        python = self._python(packages, scratch)
        shutil.copytree(_HOME / "prime", scratch / "lib" / "prime")  # without the packages beside it
        found = _collect(python, self._root, scratch, file, *namespaces)
        result.read += found["read"]
        result.problems += [Problem(name, line, 1, "", message) for name, line, message in found["errors"]]
        result.jobs = [_defined(file, job, packages) for job in found["jobs"]]
        for job, error in self._unimportable(result.jobs, entries, python, scratch) if not result.problems else ():
            message = f"the task could not import {job.module}: {error}; add what it lacks to the keyword `files`"
            result.problems.append(Problem(file, job.line, 1, "", message))

    def _packages(self, file: str, text: str) -> _Packages:
        """Return the packages of a jobs file: those of its block, else those of the project."""
        text, project = text.replace("\r\n", "\n"), self._texts("pyproject.toml", "uv.lock", "uv.toml")
        if block := _BLOCK.search(text):
            _refuse_namesake(file, "\n".join(line[2:] for line in block[0].splitlines()[1:-1]))
            lock = {f"{PACKAGES_ASSET}.lock": text for text in self._texts(f"{file}.lock").values()}
            return _Packages(PACKAGES_ASSET, {PACKAGES_ASSET: f"{block[0]}\n", **lock})
        if re.search(r"(?m)^# /// script$", text):
            raise ChildFailed("the block `# /// script` has no end; begin each line with `# `, and add `# ///`")
        if re.search(r"(?m)^\s*\[project\]", project.get("pyproject.toml", "")):
            _refuse_namesake("pyproject.toml", project["pyproject.toml"])
            return _Packages("pyproject.toml", project)
        return _Packages()

    def _texts(self, *names: str) -> dict[str, str]:
        return {name: path.read_text("utf-8") for name in names if (path := self._root / name).is_file()}

    def _python(self, packages: _Packages, scratch: Path) -> list[str]:
        """Return the command of an interpreter that has these packages, and no others."""
        if (key := tuple(packages.texts.values())) not in self._pythons or not Path(self._pythons[key][0]).exists():
            (scratch / "in").mkdir()
            for name, text in packages.texts.items():
                (scratch / "in" / name).write_text(text, "utf-8")
            config = {"REQUIREMENTS": packages.requirements} if packages.requirements else {}
            self._pythons[key] = children.interpreter(scratch, config)
        return self._pythons[key]

    def _unimportable(
        self, jobs: Sequence[Defined], entries: Callable[[Defined], Iterable[str]], python: list[str], scratch: Path
    ) -> Iterator[tuple[Defined, str]]:
        """Yield a job for each module that cannot be imported from only the job's files, with the error."""
        enough: dict[str, list[set[str]]] = {}  # by module: entries with which it can be imported
        failed: set[str] = set()
        for job in sorted((job for job in jobs if job.module), key=lambda job: len(job.files)):
            if job.module in failed or any(some <= {*job.files} for some in enough.get(job.module, ())):
                continue
            folder = scratch / f"task-{sum(map(len, enough.values())) + len(failed)}"
            if not self._copy(job, entries(job), folder):
                continue  # the checks of the job report it
            if errors := _collect(python, folder, scratch, job.module)["errors"]:
                failed.add(job.module)
                yield job, errors[0][2].replace(f"{folder}/", "")
            else:
                enough.setdefault(job.module, []).append({*job.files})

    def _copy(self, job: Defined, entries: Iterable[str], folder: Path) -> bool:
        """Write the files that a job's task gets. Return whether all entries are valid."""
        packed, messages = self._packer.pack(job.path, entries)
        if messages or (job.files and not packed):
            return False
        children.copy_files(self._packer, job.path, packed, folder)
        return True


def _refuse_namesake(file: str, declaration: str) -> None:
    """Raise ChildFailed if the TOML of a declaration requires the package `prime`."""
    import tomllib

    try:
        document = tomllib.loads(declaration)
    except tomllib.TOMLDecodeError as error:
        raise ChildFailed(f"the packages in {file} are not valid TOML: {error}") from error
    required = document.get("project", document).get("dependencies", ())
    if isinstance(required, list) and any(re.match(r"(?i)\s*prime(?![\w.-])", str(one)) for one in required):
        why = "on PyPI that is another company's program; remove it, as tasks get `prime` from the agent"
        raise ChildFailed(f"{file} requires the package prime, and {why}")


def _collect(python: Sequence[str], folder: Path, scratch: Path, *arguments: str) -> Any:
    """Run `prime._collect` in a folder, and return its result. Raises ChildFailed, OSError."""
    result, path = scratch / "result.json", os.pathsep.join(map(str, (scratch / "lib", folder, folder / "src")))
    start = "import sys; sys.path[:] = filter(None, sys.path); from prime._collect import main; main(*sys.argv[1:])"
    command, variables = (
        [*python, "-c", start, str(result), *arguments],
        children.own_variables() | {"PYTHONPATH": path},
    )
    return children.result_of(command, folder, variables, result, IMPORT_S, "move slow work into a job's function")


def as_yaml(spec: Mapping[str, Any]) -> str:
    """Return the text of a job with these keys."""
    text = "".join(f"{key}: {json.dumps(value, ensure_ascii=False)}\n" for key, value in spec.items())
    return _ESCAPED.sub(lambda found: f"\\u{ord(found[0]):04x}", text)


def _defined(file: str, job: dict[str, Any], packages: _Packages) -> Defined:
    """Return a job of the child's result, with the files and packages of its function."""
    spec, assets = job["spec"], job["assets"]
    config = spec["task"].get("config") if job["module"] and isinstance(spec["task"], dict) else None
    needed: Collection[str] = job["files"]
    if isinstance(config, dict) and packages.requirements and "REQUIREMENTS" not in config:
        config["REQUIREMENTS"] = packages.requirements
        assets |= packages.texts if packages.are_assets else {}
        needed = [*needed, *(() if packages.are_assets else packages.texts)]
    own = spec.get("files", [])
    own = [*map(str, own)] if isinstance(own, list) else [str(own)]
    covering = [entry for entry in own if not entry.startswith(".")]
    files = [*own, *(path for path in needed if not any(map(Path(path).is_relative_to, covering)))]
    if files:
        spec["files"] = files
    return Defined(
        f"{file}#{spec['name'].replace('/', '_')}",
        job["line"],
        as_yaml(spec),
        {path: text.encode() for path, text in sorted(assets.items())},
        job["module"],
        tuple(files),
    )
