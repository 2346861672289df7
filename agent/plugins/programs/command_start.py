"""Starts a shell command that has `requirements`, with those packages and their Python first on its PATH.

The arguments are the original value of LC_CTYPE, the folder below `in/` with the uploaded files, the file there that
declares the packages, and the command.
"""

from __future__ import annotations

import os
import shlex
import sys
from pathlib import Path
from typing import Final

from prime._contract import WORKDIR

from . import environment

_OF_PYTHON_TASKS: Final = ("FILE", "PACKAGES")  # in a command, these are the user's own variables
_SCRIPTS_FOLDER: Final = ".prime-scripts"  # in `in/`
# Both a shell script and a Python script, because a `#!` line cannot hold every path.
_SCRIPT: Final = """#!/bin/sh
'''exec' {python} "$0" "$@"
' '''
import sys
from importlib.metadata import EntryPoint

if __name__ == "__main__":
    sys.exit(EntryPoint({name!r}, {target!r}, "console_scripts").load()())
"""


def main(lc_ctype: str, folder: str, file: str, program: str, *arguments: str) -> None:
    """Replace this process by the command, so that signals and the exit code are its own."""
    os.environ.pop("LC_CTYPE", None)  # Python overwrites it if the locale is C
    if lc_ctype:
        os.environ["LC_CTYPE"] = lc_ctype
    inputs = Path(os.environ["JOB_DIR"], "in")
    os.chdir(inputs / folder)
    variables = {name: value for name, value in os.environ.items() if name not in _OF_PYTHON_TASKS}
    python = environment.install({**variables, "REQUIREMENTS": file})
    if scripts := _declared_scripts(Path(file)):
        _provide(scripts, python, inputs / _SCRIPTS_FOLDER)
    environment.put_on_path(python)
    home = Path(os.environ["WORKSPACE"]) if WORKDIR in os.environ else inputs
    os.environ[environment.SOURCES] = os.pathsep.join(map(str, _sources(home, folder)))
    os.chdir(home)
    environment.execute(Path(program), *arguments)


def _declared_scripts(file: Path) -> dict[str, str]:
    """Return the `[project.scripts]` of the project whose packages a file declares. uv has already validated it."""
    if file.name not in ("pyproject.toml", "uv.lock") or sys.version_info < (3, 11):
        return {}
    import tomllib

    document = tomllib.loads(file.with_name("pyproject.toml").read_text("utf-8-sig"))
    scripts: dict[str, str] = document.get("project", {}).get("scripts", {})
    return {name: target for name, target in scripts.items() if "/" not in name}


def _provide(scripts: dict[str, str], python: Path, folder: Path) -> None:
    """Put a project's scripts on the PATH. They cannot be in the environment, which other jobs share."""
    folder.mkdir(exist_ok=True)
    for name, target in scripts.items():
        script = folder / name
        script.write_text(_SCRIPT.format(python=shlex.quote(str(python)), name=name, target=target), "utf-8")
        script.chmod(0o755)
    os.environ["PATH"] = os.pathsep.join((str(folder), os.environ.get("PATH", os.defpath)))


def _sources(home: Path, folder: str) -> list[Path]:
    """Return the folders among the job's `files` with the project's own modules, which `uv run` would install."""
    project = home.joinpath(*Path(folder).parts[1:-1])
    return [project / "src", project] if (project / "pyproject.toml").is_file() else [project / "src"]


if __name__ == "__main__":
    main(*sys.argv[1:])
