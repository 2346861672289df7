"""The child process of `prime job apply`: imports one jobs file, and writes the keywords of its jobs as JSON.

`agent/project/jobs_files.py` starts it in the project's folder, and reads the result.
"""

from __future__ import annotations

import ast
import importlib
import json
import os
import re
import sys
import traceback
from collections.abc import Collection, Iterator
from functools import cache, partial
from importlib.machinery import SourceFileLoader
from pathlib import Path
from types import FrameType, ModuleType
from typing import Any, Final

import prime
from prime._contract import CALL, IMPORTS, call_head
from prime._habits import equivalent
from prime._leading import LeadingImports, imported_by
from prime._skips import side_step_warnings
from prime._sources import Sources
from prime._specs import spec_of

JOBS_FILE: Final = re.compile(r"(.+_)?jobs\.py")
_BASES: Final = (Path(), Path("src"))  # where the task finds the project's modules
_READS: Final = ("open", "os.scandir", "os.listdir")  # audit events
_Error = tuple[str, int, str]  # file, line, message


def main(result: str, target: str, *namespaces: str) -> None:
    """Write the jobs, the errors, and the project's files that the import has read. Then end the process.

    Args:
        result: the file to write.
        target: a jobs file, or a module that is only imported.
        namespaces: the folders of the namespaces.
    """
    root = Path.cwd()
    is_file = target.endswith(".py")
    opened: set[tuple[str, str]] = set()
    sys.addaudithook(lambda event, values: _note_read(opened, event, values) if event in _READS else None)
    _store_bytecode()
    sources = Sources()
    leading = LeadingImports(_files_of)
    jobs: list[dict[str, Any]] = []
    errors: list[_Error] = []
    missing = ""  # the top-level module that the import has not found
    try:
        importlib.import_module(target.removesuffix(".py").replace("/", ".") if is_file else target)
    except BaseException as error:  # also SystemExit: a file that ends early has not defined all of its jobs
        errors.append(_failure(error, root, target))
        if isinstance(error, ModuleNotFoundError):
            missing = str(error.name).partition(".")[0]
    os.chdir(root)
    data = {(_inside(root, reader), name) for reader, path in [*opened] if reader and (name := _inside(root, path))}
    if is_file and not errors:
        jobs = list(_jobs(root, target, tuple(namespaces), errors))
    for job in jobs:
        code = job.pop("code")
        _add_imports(job, leading)
        job["found"] = sorted({name for reader, name in data if reader in code} - {*map(str, _BASES)})
    modules: list[object] = list(sys.modules.values())  # those with a compiled file were not opened
    files = [vars(module).get("__file__") for module in modules if isinstance(module, ModuleType)]
    paths = {_inside(root, path) for path in (*files, *(path for _, path in [*opened])) if isinstance(path, str)}
    warnings = [(job["line"], f"job {job['spec']['name']}: {text}") for job in jobs for text in job.pop("warnings")]
    found = {"jobs": jobs, "errors": errors, "warnings": warnings, "read": sorted(path for path in paths if path)}
    Path(result).write_text(json.dumps({**found, "missing": missing, "sources": sources.paths()}), encoding="ascii")
    os._exit(0)  # a thread that the import has started must not hold up the command


def _add_imports(job: dict[str, Any], leading: LeadingImports) -> None:
    """Give each task of a function the libraries that a fork server may import for it."""
    spec = job["spec"]
    if not job["modules"]:
        return
    tasks = spec["steps"].values() if "steps" in spec else [spec["task"]]
    for task in tasks:
        call = task["config"].get(CALL) if isinstance(task.get("config"), dict) else None
        module = call_head(str(call))[0].partition(":")[0]
        if module in job["modules"] and (names := leading.of(module)):
            task["config"][IMPORTS] = " ".join(names)


def _note_read(opened: set[tuple[str, str]], event: str, values: tuple[Any, ...]) -> None:
    """Note a file or a folder, after the file of the module whose import reads it as data, or else after ""."""
    if not isinstance(values[0], str | bytes | Path):
        return
    frame: FrameType | None = sys._getframe(2)  # noqa: SLF001  documented, and `inspect` would read files
    is_code = frame is not None and frame.f_code.co_filename.startswith("<frozen importlib")
    if is_code and event != "open":
        return
    while frame is not None and frame.f_code.co_name != "<module>":
        frame = frame.f_back
    is_written = event == "open" and values[2] & os.O_WRONLY
    opened.add(("" if is_code or is_written or frame is None else frame.f_code.co_filename, os.fsdecode(values[0])))


def _store_bytecode() -> None:
    """Store the compiled modules of installed packages, which uv does not compile. The project's folder gets none."""
    store = SourceFileLoader.set_data
    installed = (f"{sys.prefix}/lib/", f"{sys.prefix}/lib64/")

    def set_data(loader: SourceFileLoader, path: str, *more: Any, **named: Any) -> None:
        if path.startswith(installed):
            store(loader, path, *more, **named)

    SourceFileLoader.set_data = set_data  # type: ignore[method-assign, assignment]
    sys.dont_write_bytecode = False


@cache
def _inside(root: Path, file: str) -> str:
    """Return the name of a file in the project; "" if it is outside, or in a hidden folder such as `.venv`."""
    name = os.path.relpath(root / file, root)
    return "" if re.search(r"(^|/)[.<]|site-packages|__pycache__", name) else name


def _failure(error: BaseException, root: Path, target: str) -> _Error:
    """Return an exception of the import at the last place in the project's code."""
    places = [(frame.filename, frame.lineno) for frame in traceback.extract_tb(error.__traceback__)]
    message = f"{type(error).__name__}: {error}"
    if isinstance(error, SyntaxError) and error.filename:
        places.append((error.filename, error.lineno))
        message = f"SyntaxError: {error.msg}"
    elif isinstance(error, SystemExit):
        message = f"the import called sys.exit({error.code!r}); a jobs file must run to completion"
    elif missing := re.search(r"'prime' has no attribute '(\w+)'|import name '(\w+)' from 'prime'", message):
        message += f"; {equivalent('attribute', missing[1] or missing[2]) or 'see `prime help reference/python-api`'}"
    elif isinstance(error, KeyError) and _is_from_environ(error):
        message += "; `env` and `secrets` are set only when the task runs, so read the variable, or import the module "
        message += "that reads it, inside the job's function"
    elif "for >>: 'function'" in message:
        message += "; write after=JOB in the downstream job's decorator"
    own = [(name, line or 1) for file, line in places if (name := _inside(root, file)) and not _is_prime(file)]
    return *(own[-1] if own else (target, 1)), message


def _is_from_environ(error: BaseException) -> bool:
    frames = [frame for frame, _line in traceback.walk_tb(error.__traceback__)]
    return frames[-1].f_locals.get("self") is os.environ


def _is_prime(file: str) -> bool:
    return Path(file).parent == Path(__file__).parent


def _jobs(root: Path, file: str, namespaces: tuple[str, ...], errors: list[_Error]) -> Iterator[dict[str, Any]]:
    """Yield the jobs that a file defines. Those of another jobs file, which it imports, are left to that file."""
    lines: dict[str, int] = {}
    for job in prime.DEFINED:
        if (home := _inside(root, job.file)) != file:
            if not JOBS_FILE.fullmatch(Path(job.file).name):
                remedy = "define it in a file called jobs.py or NAME_jobs.py"
                errors.append((home or file, job.line, f"job {job.name}: {job.file} is not a jobs file; {remedy}"))
            continue
        try:
            found = _job(job, namespaces)
            if job.name in lines:
                raise ValueError(f"the name is already used on line {lines[job.name]}; set a unique `name`")  # noqa: TRY301
        except (ValueError, TypeError, AttributeError, OSError) as error:
            errors.append((file, job.line, f"job {job.name}: {error}"))
        else:
            lines[job.name] = job.line
            yield found


def _job(job: prime.Job, namespaces: tuple[str, ...]) -> dict[str, Any]:
    if not isinstance(name := vars(job)["name"], str):
        raise TypeError(f"name: expected a string, got {type(name).__name__}")
    spec, calls = spec_of(job)
    assets = dict(job.keys.get("assets", {}))
    if not all(isinstance(text, str) for pair in assets.items() for text in pair):
        raise TypeError("assets: expected a dict that maps paths to strings")
    modules = calls.modules if calls is not None else []
    code = {path.as_posix(): entry for module in modules for path, entry in _entries(module, namespaces).items()}
    is_own = partial(_inside, Path.cwd())
    warnings = [] if calls is None else [*calls.warnings, *side_step_warnings(calls, is_own)]
    return {
        "line": job.line,
        "spec": spec,
        "assets": assets,
        "modules": modules,
        "code": code,
        "files": sorted({*code.values()}),
        "has_run": calls is None or calls.has_run,
        "warnings": warnings,
    }


# -- the files of a function -------------------------------------------------------------------------------------------


@cache
def _entries(module: str, namespaces: Collection[str]) -> dict[Path, str]:
    """Return the files of a module and of the project's modules that it imports, each with its entry of `files`.

    A top-level package goes whole, with its data. Of one that has a namespace's folder, only the imported files go.
    """
    entries = dict[Path, str]()
    pending = [module]
    for name in pending:  # grows in the loop
        for base, path in _files_of(name):
            if path in entries:
                continue
            top = base / path.relative_to(base).parts[0]
            has_jobs = any(Path(folder).is_relative_to(top) for folder in namespaces)
            entries[path] = (path if has_jobs else top).as_posix()
            pending += _imports(path, path.relative_to(base).parts[:-1])
    return entries


@cache
def _files_of(module: str) -> list[tuple[Path, Path]]:
    """Return the project's files that the import of a module runs, each after the folder at which its name starts."""
    parts = module.split(".")
    if not all(parts) or parts[0] == "prime":
        return []
    stems = [(base, base.joinpath(*parts[:depth])) for base in _BASES for depth in range(1, len(parts) + 1)]
    paths = ((base, path) for base, stem in stems for path in (stem.with_suffix(".py"), stem / "__init__.py"))
    return [(base, path) for base, path in paths if os.path.isfile(path)]  # noqa: PTH113  for `Sources` in 3.10


def _imports(path: Path, package: tuple[str, ...]) -> Iterator[str]:
    """Yield the names that a file imports. Raises ValueError, OSError."""
    try:
        tree = ast.parse(path.read_bytes())
    except SyntaxError as error:
        raise ValueError(f"{path}:{error.lineno}: SyntaxError: {error.msg}") from None
    for node in ast.walk(tree):
        yield from imported_by(node, package)
