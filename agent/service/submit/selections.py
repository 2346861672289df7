"""`--select` and `--full-refresh`: a run for some models of a dbt job (docs/design/reads.md)."""

from __future__ import annotations

import asyncio
import json
from collections import defaultdict
from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple

import msgspec

from agent.errors import Refusal
from agent.jobspec.bundle import Bundle
from agent.jobspec.job_blob import JobBlob
from agent.jobspec.plugin_copies import Feature, why_too_old
from agent.jobspec.render.resources import listed_tasks
from agent.jobspec.tables import dbt_models
from agent.lineage.flag_parents import refresh_warnings
from agent.lineage.ledger_rows import Backfill
from agent.lineage.listing import Listing
from agent.runtable.rows.catalog_rows import Role
from agent.runtable.rows.grant_rows import Grant
from agent.service.auth.caller import Caller
from agent.service.context import Context, RunRequest, not_found
from agent.util.table_names import whole_name
from agent.util.text import listed
from prime._dbt_contract import DAYS, LISTING, NATIVE_REFRESH, OLD_CODE, REFRESH, SELECT

CONFIG_BYTES_MAX: Final = 120_000  # Linux starts no program with a variable beyond 128 KiB
OLD_CODE_CONFIG: Final = {OLD_CODE: "true"}  # with it, `refresh_config` also applies to models with old code
_NAMED_MAX: Final = 100
_FEATURES: Final = {SELECT: Feature.SELECT, REFRESH: Feature.FULL_REFRESH, DAYS: Feature.INCREMENTAL}  # by config


class Selection(NamedTuple):
    """What `--select` and `--full-refresh` add to a run. The config has only ids of the job's listing."""

    config: dict[str, str]
    notes: tuple[str, ...] = ()


async def selection_of(context: Context, project: str, blob: JobBlob, request: RunRequest) -> Selection:
    """Return the selection of a request. Raises Refusal("no_models", "unknown_model", "too_large"), BlobError."""
    if not (request.select or request.full_refresh):
        return Selection({})
    if not (assets := dbt_models.assets_of(blob.job, blob.assets)):
        verb = "select" if request.select else "refresh"
        text = f'job {blob.job.name} has no models to {verb}; use the dbt task with MODELS: "true"'
        raise Refusal("no_models", text, 422)
    graph = await asyncio.to_thread(dbt_models.decode, await context.load(assets[LISTING]))
    if request.full_refresh:
        return await asyncio.to_thread(_with_refresh, project, graph, request.select)
    return Selection({SELECT: _as_config(await asyncio.to_thread(_resolved, project, graph, request.select))})


def _with_refresh(project: str, graph: dbt_models.Graph, select: Sequence[str]) -> Selection:
    """Return the selection that refreshes some models with their children; without names, all."""
    if not all(model.kind for model in graph.models):
        raise Refusal("no_models", "the job's models were listed by an earlier release; apply the job again", 422)
    if any(model.dbt2 for model in graph.models):
        hint = f"use --select MODEL+ --config {NATIVE_REFRESH} instead"
        raise Refusal("no_models", "--full-refresh is not supported with dbt 2", 422, hint=hint)
    listing = Listing(project, graph)
    flow = listing.flow
    with_children = [f"{entry.removesuffix('+')}+" for entry in select]
    chosen = chosen_tables(listing, with_children) if select else set(listing.of)
    always_rebuilt = (dbt_models.VIEW, dbt_models.TABLE)
    keeping = {table: models[0] for table, models in listing.of.items() if models[0].kind not in always_rebuilt}
    chosen |= flow.below(filter(flow.may_refresh, chosen & keeping.keys()))

    refreshed = [model for table, model in keeping.items() if table in chosen and flow.may_refresh(table)]
    kept = [model.name for table, model in keeping.items() if table in chosen and not flow.may_refresh(table)]
    config = refresh_config(model.id for model in refreshed)
    if select:
        config[SELECT] = _as_config(_resolved(project, graph, with_children))
    notes = [f"full refresh of {listed([model.name for model in refreshed], _NAMED_MAX) or 'no model'}"]
    if kept:
        notes.append(f"these models are never refreshed, and keep their rows: {listed(kept, _NAMED_MAX)}")
    notes += refresh_warnings(graph.models, (model.id for model in refreshed))
    return Selection(config, tuple(notes))


def chosen_tables(listing: Listing, select: Sequence[str]) -> set[str]:
    """Return the tables of some `[+]NAME[+]`. A `+` ends at snapshots. Raises Refusal("unknown_model")."""
    found: set[str] = set()
    for choice in _resolved(listing.project, listing.graph, select):
        own = {listing.table(model.table) for model in listing.graph.models if model.id == choice.strip("+")}
        found |= listing.flow.above(own) if choice.startswith("+") else own
        found |= listing.flow.below(own) if choice.endswith("+") else own
    return found


def refresh_config(ids: Iterable[str]) -> dict[str, str]:
    """Return the config with which a run may refresh some models. Raises Refusal("too_large")."""
    text = _as_config(sorted(set(ids)))
    if len(text) > CONFIG_BYTES_MAX:
        cure = "refresh them in parts, with `prime job run JOB --select MODEL --full-refresh`"
        raise Refusal("too_large", f"the IDs of the models to refresh exceed {CONFIG_BYTES_MAX} bytes; {cure}", 413)
    return {REFRESH: text}


def days_config(backfill: Backfill) -> dict[str, str]:
    """Return the config with which a run builds the days of a backfill in microbatch models."""
    return {DAYS: msgspec.json.encode(backfill).decode()}


def _as_config(ids: Sequence[str]) -> str:
    return json.dumps(ids).replace("{", "\\u007b")  # a config is a template


def check_refresh(caller: Caller, project: str, namespace: str) -> None:
    """Raise Refusal("not_allowed") unless a caller can have a refresh, which may destroy history."""
    if not caller.rights.allows(Role.USER, project, namespace):
        raise caller.rights.refusal(f"the grant {Grant(Role.USER, project, namespace)} for a full refresh")


def refuse_old_plugins(bundle: Bundle) -> None:
    """Raise Refusal("no_models") if a copy of the plugin would ignore what a run is asked to do."""
    for key in filter(bundle.overrides.__contains__, _FEATURES):
        for task in listed_tasks(bundle).values():
            if text := why_too_old(bundle.plugins[task.name], _FEATURES[key]):
                raise Refusal("no_models", text, 422)


def _resolved(project: str, graph: dbt_models.Graph, select: Sequence[str]) -> list[str]:
    ids = defaultdict[str, set[str]](set)
    names = set[str]()
    for model in graph.models:
        name = model.name
        names |= {name, model.table}
        for known in (model.id, name, name.partition(".")[0], model.table, whole_name(model.table, project)):
            ids[known.lower()].add(model.id)
    chosen: set[str] = set()
    for entry in select:
        name = entry.removeprefix("+").removesuffix("+")
        if name.lower() not in ids:
            unknown = not_found("unknown_model", "model", name, sorted(names)).message
            other = f"expected [+]NAME[+], got {entry!r}; for other dbt selectors, use --config 'ARGS=build -s ...'"
            raise Refusal("unknown_model", other if {*name} & {*":@*,+/"} else unknown, 422)
        chosen.update(f"{'+' * entry.startswith('+')}{one}{'+' * entry.endswith('+')}" for one in ids[name.lower()])
    return sorted(chosen)
