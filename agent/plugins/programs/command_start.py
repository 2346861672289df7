"""Starts a shell command that has `requirements`, with those packages and their Python first on its PATH.

The arguments are the original value of LC_CTYPE, the folder below `in/` with the uploaded files, the file there that
declares the packages, and the command.
"""

from __future__ import annotations

import os
import sys
from pathlib import Path
from typing import Final

from prime._contract import WORKDIR

from . import environment

_OF_PYTHON_TASKS: Final = ("FILE", "PACKAGES")  # in a command, these are the user's own variables


def main(lc_ctype: str, folder: str, file: str, program: str, *arguments: str) -> None:
    """Replace this process by the command, so that signals and the exit code are its own."""
    os.environ.pop("LC_CTYPE", None)  # Python overwrites it if the locale is C
    if lc_ctype:
        os.environ["LC_CTYPE"] = lc_ctype
    inputs = Path(os.environ["JOB_DIR"], "in")
    os.chdir(inputs / folder)
    variables = {name: value for name, value in os.environ.items() if name not in _OF_PYTHON_TASKS}
    environment.put_on_path(environment.install({**variables, "REQUIREMENTS": file}))
    home = Path(os.environ["WORKSPACE"]) if WORKDIR in os.environ else inputs
    os.environ[environment.SOURCES] = os.pathsep.join(map(str, _sources(home, folder)))
    os.chdir(home)
    environment.execute(Path(program), *arguments)


def _sources(home: Path, folder: str) -> list[Path]:
    """Return the folders among the job's `files` with the project's own modules, which `uv run` would install."""
    project = home.joinpath(*Path(folder).parts[1:-1])
    return [project / "src", project] if (project / "pyproject.toml").is_file() else [project / "src"]


if __name__ == "__main__":
    main(*sys.argv[1:])
