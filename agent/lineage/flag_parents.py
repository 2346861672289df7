"""The warnings of a plan about parents whose SQL reads `flags.FULL_REFRESH` (docs/design/reads.md)."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable
from typing import Final

from agent.jobspec.tables.dbt_models import Model
from agent.util.text import listed

_PARENTS_MAX: Final = 10  # P12: with a warning of their own


def refresh_warnings(models: Collection[Model], refreshed_ids: Iterable[str]) -> list[str]:
    """Return a warning for each parent through which the refresh of some of a job's models can do harm."""
    refreshed = set(refreshed_ids)
    seeing: set[str] = set()
    unbuilt = defaultdict[str, list[str]](list)
    for model in models:
        if model.id in refreshed:
            seeing |= set(model.flag_parents).difference(model.foreign_flag_parents)
            for parent in model.foreign_flag_parents:
                unbuilt[parent].append(model.name)
    shared = defaultdict[str, list[str]](list)
    for model in models:
        if model.is_incremental and model.id not in refreshed:
            for parent in seeing.intersection(model.flag_parents):
                shared[parent].append(model.name)

    texts = [
        f"{_name(parent)} reads flags.FULL_REFRESH, but this job does not build it, so the refresh of {listed(names)} "
        "only sees its current rows; select it in ARGS too"
        for parent, names in sorted(unbuilt.items())
    ]
    texts += [
        f"{_name(parent)} runs with --full-refresh, but also feeds incremental models that are not refreshed: "
        f"{listed(names)}. It is rebuilt for them without the flag, so its hooks run again"
        for parent, names in sorted(shared.items())
    ]
    if len(texts) > _PARENTS_MAX:
        texts[_PARENTS_MAX:] = [f"{len(texts) - _PARENTS_MAX} more parents read flags.FULL_REFRESH in the same way"]
    return texts


def _name(node_id: str) -> str:
    return node_id.split(".", 2)[-1]
