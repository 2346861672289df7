"""The names of the files with a job's locked packages. Commands that parse no job import them too."""

from __future__ import annotations

from typing import Final

PINS_ASSET: Final = "prime-pins.txt"  # the requirements that apply makes from a Poetry or Pipenv lock file
CONSTRAINTS_ASSET: Final = "prime-constraints.txt"  # the locked versions, if PINS_ASSET lists only direct dependencies
PIPENV: Final = "Pipfile.lock"
POETRY: Final = "poetry.lock"
REQUIREMENTS_FOLDER: Final = ".prime-requirements"  # in `in/`: has a folder for each file that `requirements` names
