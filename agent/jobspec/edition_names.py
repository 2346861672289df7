"""The names of the editions. Most commands read one from the project file, so this module imports no specs."""

from __future__ import annotations

from enum import StrEnum


class Edition(StrEnum):
    """A set of safer rules that a job opts into. `editions.py` lists them."""

    E2027 = "2027"
