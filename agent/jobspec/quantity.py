"""Kubernetes quantities: `250m` cores, `512Mi` bytes (apimachinery, resource.Quantity)."""

from __future__ import annotations

import string
from typing import Final

_UNITS: Final = {
    "": 1,
    "k": 10**3,
    **{unit: 10 ** (3 * power) for power, unit in enumerate("MGTPE", start=2)},
    **{f"{unit}i": 2 ** (10 * power) for power, unit in enumerate("KMGTPE", start=1)},
}
# In lower case. A bare `m` or `g` is missing, because Docker and Kubernetes read them differently.
_OTHER_SPELLINGS: Final = {
    "k": "k",
    **{f"{unit.lower()}b": unit for unit in _UNITS},
    **{unit.lower(): unit for unit in _UNITS if unit.endswith("i")},
}


def cores(text: str) -> float | None:
    """Return the cores in `250m` or `1.5`, or None for an empty text. Raises ValueError for anything else."""
    if not text:
        return None
    return float(text[:-1]) / 1000 if text.endswith("m") else float(text)


def normalised_size(text: str) -> str:
    """Return a size as Kubernetes spells it: `20 GB` is `20G`, and `20GiB` is `20Gi`. Nothing else is checked."""
    number = text.rstrip(string.ascii_letters)
    unit = text[len(number) :]
    return number.rstrip(" ") + _OTHER_SPELLINGS.get(unit.lower(), unit)


def size_bytes(text: str) -> int | None:
    """Return the bytes in `512Mi`, `2GB` or `1000`, or None for an empty text. Raises ValueError for anything else."""
    if not text:
        return None
    size = normalised_size(text)
    digits = size.rstrip("kKMGTPEi")
    unit = size[len(digits) :]
    if unit not in _UNITS:
        raise ValueError(f"{text!r} is not a valid size; use a value such as 512Mi or 2G")
    return int(float(digits) * _UNITS[unit])
