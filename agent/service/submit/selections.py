"""`--select`: a run that builds only some models of a dbt job (docs/design/dbt.md)."""

from __future__ import annotations

import asyncio
import json
from collections import defaultdict
from collections.abc import Sequence

from agent.errors import Refusal
from agent.jobspec.bundle import Bundle
from agent.jobspec.job_blob import JobBlob
from agent.jobspec.render.resources import listed_tasks
from agent.jobspec.tables import dbt_models
from agent.service.context import Context, not_found
from agent.util.table_names import whole_name
from prime._dbt_contract import LISTING, SELECT


async def selection_config(context: Context, project: str, blob: JobBlob, select: Sequence[str]) -> dict[str, str]:
    """Return the config with which a run builds some `[+]NAME[+]`. It has only ids of the job's listing.

    Raises Refusal("no_models", "unknown_model"), BlobError.
    """
    if not select:
        return {}
    if not (assets := dbt_models.assets_of(blob.job, blob.assets)):
        text = f'the job {blob.job.name} has no models to select; that needs the task dbt with MODELS: "true"'
        raise Refusal("no_models", text, 422)
    chosen = await asyncio.to_thread(_resolved, project, await context.load(assets[LISTING]), select)
    return {SELECT: json.dumps(chosen).replace("{", "\\u007b")}  # a config is a template


def refuse_old_plugins(bundle: Bundle) -> None:
    """Raise Refusal("no_models") if a run has a selection, and a copy of the plugin would build all models."""
    if SELECT not in bundle.overrides:
        return
    for task in listed_tasks(bundle).values():
        if "programs/dbt/models.py" not in (bundle.plugins[task.name].programs or ()):
            raise Refusal("no_models", f"the project's plugin {task.name} is older than --select; copy it again", 422)


def _resolved(project: str, asset: bytes, select: Sequence[str]) -> list[str]:
    ids = defaultdict[str, set[str]](set)
    names = set[str]()
    for model in dbt_models.decode(asset).models:
        name = model.id.split(".", 2)[-1]  # `orders`, or `orders.v2`
        names |= {name, model.table}
        for known in (model.id, name, name.partition(".")[0], model.table, whole_name(model.table, project)):
            ids[known.lower()].add(model.id)
    chosen: set[str] = set()
    for entry in select:
        name = entry.removeprefix("+").removesuffix("+")
        if name.lower() not in ids:
            unknown = not_found("unknown_model", "model", name, sorted(names)).message
            other = f"expected [+]NAME[+], got {entry!r}; for other selectors of dbt, use --config 'ARGS=build -s ...'"
            raise Refusal("unknown_model", other if {*name} & {*":@*,+/"} else unknown, 422)
        chosen.update(f"{'+' * entry.startswith('+')}{one}{'+' * entry.endswith('+')}" for one in ids[name.lower()])
    return sorted(chosen)
