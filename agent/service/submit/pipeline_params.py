"""The params of a pipeline. `NAME` is for the requested job, and `JOB:NAME` is for that job."""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping, Sequence
from typing import Any, Final

from agent.errors import Refusal
from agent.jobspec.bundle import Bundle
from agent.runtable.indexes.dependencies import JobKey
from agent.util.text import listed

_DRY_RUN: Final = re.compile(r"(is[_-]?)?dry([_-]?run)?", re.IGNORECASE)


def params_by_job(
    given: Mapping[str, Any], requested: JobKey, jobs: Collection[JobKey]
) -> dict[JobKey, dict[str, Any]]:
    """Return the params of each job that gets any. Raises Refusal("params_invalid")."""
    found: dict[JobKey, dict[str, Any]] = {}
    for scoped, value in given.items():
        job, _colon, name = scoped.rpartition(":")
        project, _slash, job = job.rpartition("/")
        key = (project or requested[0], job or requested[1])
        if key not in jobs:
            raise Refusal("params_invalid", f"params.{scoped}: the pipeline has no job {job}", 422)
        if name in found.setdefault(key, {}):
            raise Refusal("params_invalid", f"params.{scoped}: {key[1]} gets this param twice; remove one", 422)
        found[key][name] = value
    return found


def refuse_ambiguous(own: Bundle, given: Collection[str], others: Sequence[tuple[Bundle, Collection[str]]]) -> None:
    """Raise Refusal("params_invalid") if other jobs may be expected to get a param too, but would not.

    given: the names in the request. One with its job's name is never ambiguous.
    others: each with the params that the request gives it.
    """
    for name in sorted(own.params.keys() & given):
        value = own.params[name]
        differing = [other for other, its_own in others if other.params.get(name) != value and name not in its_own]
        is_dry_run = _DRY_RUN.fullmatch(name) and value in (True, "true", "1", "yes")
        names = [other.job.name for other in differing if is_dry_run or name in other.job.params]
        if names:
            effect = "run for real" if is_dry_run else "use their own default"
            text = f"only {own.job.name} would get the {name} param, so these jobs would {effect}: {listed(names)}"
            hint = f"name each job that should get it, as in --param {own.job.name}:{name}=VALUE"
            raise Refusal("params_invalid", text, 422, hint=hint)
