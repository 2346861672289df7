"""The tables that each member of a family reads and writes."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final

import msgspec

from agent.jobspec.checks.dry_run import trial_time
from agent.jobspec.job_blob import JobBlob, member_blob
from agent.jobspec.render.resources import tried_resources
from agent.project.resource_rows import resource_row
from agent.runtable.rows.catalog_rows import JobResources
from agent.service.context import Context
from agent.service.jobs.job_checker import JOBS_AT_A_TIME
from agent.service.jobs.job_validation import Scope
from agent.util.timestamps import moment

_PROBES: Final = ("first_key", "Z9")
_PRINTED_KEY: Final = re.compile(rb"\{\{-?\s*(\w*[qQ]uote\s+)?\.partition\s*(\|\s*\w+\s*)*-?\}\}")
_KEY_IN_ACTION: Final = re.compile(rb"\{\{[^{}]*\bpartition\b")


async def tables_by_key(
    context: Context, scope: Scope, family: JobBlob, keys: Sequence[str]
) -> dict[str, JobResources]:
    """Return the tables of each key, or nothing if all keys use the family's tables.

    Most families share their tables. Two probe keys prove that, unless a template does more than print the key.
    """
    assets = {path: await context.load(digest) for path, digest in family.assets.items()}
    at = trial_time(family.job, moment(context.now_ms()))

    def render(some: Sequence[str]) -> dict[str, JobResources]:
        bundles = {key: scope.bundle(member_blob(family, key)) for key in some}
        found = {key: tried_resources(bundle, at, scope.secrets, assets) for key, bundle in bundles.items()}
        return {key: JobResources() if tables is None else resource_row(tables) for key, tables in found.items()}

    def are_shared() -> bool:
        texts = (msgspec.json.encode(scope.bundle(family)), *assets.values())
        has_logic = any(_KEY_IN_ACTION.search(_PRINTED_KEY.sub(b"", text)) for text in texts)
        return not has_logic and len({*render(_PROBES).values()}) == 1

    found: dict[str, JobResources] = {}
    if keys and not await context.renderer.in_thread(scope.project, are_shared):
        for first in range(0, len(keys), JOBS_AT_A_TIME):
            found |= await context.renderer.in_thread(scope.project, render, keys[first : first + JOBS_AT_A_TIME])
    return found
