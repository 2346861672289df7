"""How the command line runs a project's Python code: in a child process, with the packages of its tasks.

The child gets neither prime's settings and token nor the terminal, and it is killed after a time limit.
"""

from __future__ import annotations

import json
import os
import re
import shutil
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from agent.errors import PrimeError
from agent.project.sent_files import Packed, Packer
from agent.util.text import with_hint
from prime._contract import CACHE_BYTES

if TYPE_CHECKING:
    from executors.local.python_tools import PythonCache

INTERPRETER: Final = "PRIME_JOBS_PYTHON"  # the variable that `--python` sets
PLUGINS: Final = Path(__file__).parents[1] / "plugins"
_PROGRESS: Final = re.compile(r"(?m)^ *(Using Python|Resolved|Download(ing|ed)|Building|Built) .*")  # of uv
_CONFIG: Final = ("PYTHON", "INSTALL", "PACKAGES", "REQUIREMENTS")  # only a job sets these, not the caller's shell


class ChildFailed(PrimeError):
    """A child has given no result. `hint` says what to do, and is appended to the message."""

    def __init__(self, message: str, *, hint: str = "") -> None:
        super().__init__(with_hint(message, hint))
        self.hint = hint


def interpreter(scratch: Path, config: Mapping[str, str]) -> list[str]:
    """Return the command of the interpreter that `--python` names, or else of `installed`. Raises ChildFailed."""
    if named := os.environ.get(INTERPRETER):
        if (found := shutil.which(named)) is None:
            raise ChildFailed(f"--python: {named} was not found; pass the path of a Python interpreter")
        return [str(Path(found).absolute())]
    return installed(scratch, config)


def installed(scratch: Path, config: Mapping[str, str]) -> list[str]:
    """Return the command of an interpreter that has the packages of a task, and no others. Raises ChildFailed.

    Args:
        scratch: a folder whose `in/` has the files that declare the packages.
        config: REQUIREMENTS, and other values that decide the task's environment. Empty: it has no packages.
    """
    if not config:
        try:
            return _bare(scratch)[0]
        except ChildFailed:  # on Windows
            return [sys.executable, "-S"]
    try:
        return [output_of("python_find", scratch, config)]
    except ChildFailed as error:
        raise ChildFailed(
            f"cannot install the required packages: {error}", hint="fix the error, or use --python"
        ) from None


def has_python(python: str) -> bool:
    """Return whether tasks on this machine can get a version of Python, or the interpreter at a path."""
    import tempfile

    with tempfile.TemporaryDirectory(prefix="prime-python-") as name:
        try:
            output_of("python_probe", Path(name), {"PYTHON": python})
        except ChildFailed:
            return False
    return True


def output_of(program: str, scratch: Path, config: Mapping[str, str]) -> str:
    """Run a program of the plugins as a task with this config would, and return its output. Raises ChildFailed."""
    import subprocess

    bare, tools, cache = _bare(scratch)
    cache.create(None)
    inherited = {name: value for name, value in own_variables().items() if name not in _CONFIG}
    done = subprocess.run(
        [*bare, "-E", "-B", "-m", f"programs.{program}"],
        cwd=PLUGINS,
        env={**inherited, **tools, "JOB_DIR": str(scratch), **config},
        stdin=subprocess.DEVNULL,
        capture_output=True,
        check=False,
    )
    if done.returncode:
        lines = _PROGRESS.sub("", done.stderr.decode(errors="replace")).splitlines()
        raise ChildFailed("\n    ".join(line.rstrip() for line in lines if line.strip()).lstrip())
    return os.fsdecode(done.stdout)


def _bare(scratch: Path) -> tuple[list[str], dict[str, str], PythonCache]:
    """Return an interpreter without packages, the variables with which it installs some, and their cache."""
    try:
        from agent.config.task_environment import shared_python_cache
        from executors.local.python_tools import PythonCache
    except ImportError:  # on Windows
        raise ChildFailed("prime cannot install packages on this system") from None
    cache = PythonCache(Path(shared_python_cache(os.environ) or scratch / "cache").absolute(), 0)
    tools = {name: value for name, value in cache.variables(None).items() if name != CACHE_BYTES}
    return [tools.get("PRIME_PYTHON", sys.executable), "-S"], tools, cache


def own_variables() -> dict[str, str]:
    """Return the caller's environment without prime's settings and token."""
    return {name: value for name, value in os.environ.items() if not name.startswith("PRIME_")}


def result_of(
    command: Sequence[str],
    folder: Path,
    variables: Mapping[str, str],
    result: Path,
    limit_s: float,
    cure: str,
    work: str = "its import",
) -> Any:
    """Run a child in a folder, and return the JSON that it writes to `result`. Raises ChildFailed, OSError.

    cure: what to do if it takes more than `limit_s`. work: what messages call it.
    """
    import subprocess

    output = result.with_name("output")
    result.unlink(missing_ok=True)
    with output.open("wb") as file:  # a pipe would stay open while a process of the child runs
        child = subprocess.Popen(
            command,
            cwd=folder,
            env={**variables, "PYTHONHASHSEED": "0", "PYTHONDONTWRITEBYTECODE": "1"},
            stdin=subprocess.DEVNULL,
            stdout=file,
            stderr=file,
        )
    try:
        code = child.wait(limit_s)
    except subprocess.TimeoutExpired:
        raise ChildFailed(f"{work} took more than {limit_s:g} s; {cure}") from None
    finally:
        if child.poll() is None:
            child.kill()
            child.wait()
    if not result.exists():
        last = output.read_text(errors="replace").strip().rpartition("\n")[2]
        raise ChildFailed(f"{work} exited with code {code}{last and f': {last}'}")
    return json.loads(result.read_bytes())


def copy_files(packer: Packer, job: str, packed: Mapping[str, Packed], folder: Path) -> None:
    """Write the files that the tasks of a job get. job: the name of its file in the project. Raises OSError."""
    folder.mkdir(exist_ok=True)
    for entry, archive in packed.items():
        base = packer.start(job, entry)[0]
        for name in archive.listing.empty_folders:
            (folder / name).mkdir(parents=True, exist_ok=True)
        for name in archive.listing.files:
            (folder / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(base / name, folder / name)
