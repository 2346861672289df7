"""Warnings about params that a request sets validly, but probably not as its sender intends."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from agent.jobspec.bundle import Bundle
from agent.util.text import listed

_DRY_RUN: Final = re.compile(r"(is[_-]?)?dry([_-]?run)?", re.IGNORECASE)


def notes_on_other_jobs(own: Bundle, given: Mapping[str, object], others: Sequence[Bundle]) -> Iterator[str]:
    """Yield a warning for each param that the other jobs of a pipeline may be expected to get, but do not."""
    for name in sorted(given.keys() & own.params.keys()):
        value = own.params[name]
        differing = [other for other in others if other.params.get(name) != value]
        only_own = f"warning: only {own.job.name} gets the {name} param"
        if _DRY_RUN.fullmatch(name) and value in (True, "true", "1", "yes"):
            if differing:
                yield f"{only_own}, so these jobs run for real: {_names(differing)}"
        elif declaring := [other for other in differing if name in other.job.params]:
            yield f"{only_own}, so these jobs use their own default: {_names(declaring)}"


def _names(bundles: Sequence[Bundle]) -> str:
    return listed([bundle.job.name for bundle in bundles])
