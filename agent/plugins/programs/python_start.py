"""The task `python`: runs the script or module FILE with the arguments ARGS, in an environment with its packages."""

from __future__ import annotations

import os
import re
import sys
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final

from prime._contract import CALL, COMMAND, FORK_SERVER, TASK_MODULE, WORKDIR

from . import LIBRARY, environment, python_folder

TASK: Final = TASK_MODULE
_MODULE_NAME: Final = re.compile(r"\w[\w.-]*")  # compiled once in a fork server, not in each copy


def main() -> None:
    """Replace this process by the script, so that signals and the exit code are its own."""
    if FORK_SERVER in os.environ:
        from .warm import become_server

        become_server("python_start")
    python, arguments = command()
    environment.execute(python, *arguments)


def warm_up() -> list[str]:
    """Prepare a fork server as the interpreter of a function is, and return prime's modules that functions need."""
    from prime import _logs

    sys.path[:2] = [str(Path.cwd())]  # in place of these programs and their library
    _logs.set_default(f"{Path.cwd()}{os.sep}")
    return ["prime._encoding", "prime._tables", "prime._transfer"]


def command(*, for_server: bool = False) -> tuple[Path, Sequence[str]]:
    """Set the folder and the variables of the task, and return its interpreter with the arguments."""
    inputs = environment.enter_inputs()
    named = os.environ.get("FILE") or "main.py"
    module = _module(named)
    workdir = Path(os.environ["WORKSPACE"]) if WORKDIR in os.environ else None
    script = None if module else _script(Path(named), workdir)
    code = script.read_text(errors="replace") if script else ""
    if script and re.search(r"(?m)^from \.[\w.]* import ", code):
        name = ".".join(script.with_suffix("").parts).rpartition("src.")[2]
        environment.warn(f"{script} has relative imports, which fail in a script; set FILE: -m {name}")
    arguments = environment.words("ARGS")
    python = environment.prepare(environment.words("PACKAGES"), script=script, may_build=not for_server)
    sources = [os.path.relpath(one, inputs) for one in _sources(inputs, script)]
    inputs = python_folder.enter(inputs, for_server=for_server)
    if workdir is not None:
        os.chdir(workdir)
    home = Path.cwd()  # it has the job's `files`. With `workdir`, the assets are only in `inputs`
    os.environ[environment.SOURCES] = os.pathsep.join(dict.fromkeys(map(os.path.abspath, sources)))
    # A function gets the package `prime`, and finds its modules where the apply has found them.
    paths = (LIBRARY, home, home / "src") if for_server or CALL in os.environ else (*_at_start(), home)
    own = dict.fromkeys((*paths, inputs))
    os.environ["PYTHONPATH"] = os.pathsep.join(filter(None, (*map(str, own), os.environ.get("PYTHONPATH"))))
    if script is None:
        return python, ("-m", module, *arguments)
    return python, (str(home / script if script.is_file() else inputs / script), *arguments)


def _at_start() -> tuple[Path, ...]:
    """Return the folder whose `sitecustomize` watches the files of a script. Another command gets none."""
    return () if os.environ.get(COMMAND) else (Path(__file__).with_name("at_start"),)


def _module(named: str) -> str:
    """Return the module of a FILE such as `-m etl.load`; "" if FILE names a script."""
    option, *names = named.split() or [""]
    if option != "-m":
        return ""
    if len(names) != 1 or not _MODULE_NAME.fullmatch(names[0]):
        environment.fail(f"FILE: expected one module, such as `-m etl.load`, got {named!r}; put arguments into ARGS")
    return names[0]


def _script(script: Path, workdir: Path | None) -> Path:
    """Return the path of the script, if it exists. An earlier step may have written it to the shared `workdir`."""
    if workdir is not None and not script.is_file() and (workdir / script).is_file():
        return workdir / script
    if not script.is_file():
        scripts = sorted(str(path) for path in Path().rglob("*.py") if not str(path).startswith("."))
        found = f"the job has {', '.join(scripts[:10])}" if scripts else "the job has no Python file"
        environment.fail(f"FILE: there is no {script}; name it in the job's `files`, or set FILE ({found})")
    return script


def _sources(inputs: Path, script: Path | None) -> Iterator[Path]:
    """Yield the folders in which the project of the script or of REQUIREMENTS can have its own packages."""
    files = (Path(os.environ.get("REQUIREMENTS", "")), script or Path())
    for folder in (*(inputs / above for file in files for above in file.parents), inputs):
        if folder.is_relative_to(inputs) and (folder / "src").is_dir():
            yield folder / "src"
        if (folder / "pyproject.toml").is_file():
            yield folder


if __name__ == "__main__":
    main()
