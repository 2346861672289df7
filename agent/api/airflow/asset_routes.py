"""The routes with which other systems find an asset and update it. Version 1 calls it a dataset."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import replace
from typing import Any, Final

from aiohttp import web

from agent.api.airflow import inputs, selection, views
from agent.api.airflow.selection import Item, among, like, passing, starts_with
from agent.api.routes.runs import LISTS, body_hash, idempotency_key
from agent.api.schemas.schema import Request
from agent.api.server.auth import AIRFLOW, caller, reach
from agent.api.server.routing import Route, Within, context_of
from agent.errors import Refusal
from agent.runtable.rows.catalog_rows import Role
from agent.service.dags.external_assets import ExternalAsset, PostedEvent

_ORDERS: Final = ("name", "uri", "created_at", "updated_at")


async def _listed(request: web.Request, asked: inputs.AssetsQuery, version: int) -> tuple[list[Item], int]:
    """Return a page of assets, and the number of all that match."""
    async with request.app[LISTS].place(caller(request).principal):
        found = await context_of(request).service.external_assets.all(request.match_info["project"], reach(request))
    dag_ids = {dag_id for text in asked.dag_ids for dag_id in text.split(",")}
    items = await passing(
        (views.asset(one, version) for one in found if not dag_ids or dag_ids.intersection(one.consumers)),
        among("uri", asked.uri),
        like("name", asked.name_pattern),
        like("uri", asked.uri_pattern),
        starts_with("name", asked.name_prefix_pattern),
        starts_with("uri", asked.uri_prefix_pattern),
    )
    page = selection.page(items, asked, version, _ORDERS)
    return [views.as_sent(item, version, asked.fields) for item in page], len(items)


async def _list_assets(request: web.Request, asked: inputs.AssetsQuery) -> Item:
    page, total = await _listed(request, asked, 2)
    return {"assets": page, "total_entries": total}


async def _list_datasets(request: web.Request, asked: inputs.AssetsQuery) -> Item:
    page, total = await _listed(request, asked, 1)
    return {"datasets": page, "total_entries": total}


async def _asset(request: web.Request, wanted: int | str) -> ExternalAsset:
    project = request.match_info["project"]
    return await context_of(request).service.external_assets.get(project, wanted, reach(request))


async def _show_asset(request: web.Request, asked: inputs.OneQuery) -> Item:
    text = request.match_info["asset"]
    if not (text.isascii() and text.isdigit() and len(text) < 20):
        raise Refusal("not_found", "no such route", 404)  # such as `assets/aliases`
    return views.as_sent(views.asset(await _asset(request, int(text)), 2), 2, asked.fields)


async def _show_dataset(request: web.Request, asked: inputs.OneQuery) -> Item:
    if (uri := request.match_info["dataset"]) == "events":
        raise Refusal("not_found", "no such route", 404)
    return views.as_sent(views.asset(await _asset(request, uri), 1), 1, asked.fields)


async def _post(
    request: web.Request,
    sent: Request,
    wanted: int | str,
    extra: Mapping[str, Any] | None,
    partition_key: str | None = None,
) -> Item:
    asset = await _asset(request, wanted)
    event = PostedEvent(
        extra=extra, partition_key=partition_key, key=idempotency_key(request), body_hash=body_hash(request.path, sent)
    )
    run = await context_of(request).service.external_assets.post(asset, event, caller(request))
    return views.asset_event(asset, event, run)


async def _post_asset_event(request: web.Request, sent: inputs.AssetEventBody) -> Item:
    return views.as_sent(await _post(request, sent, sent.asset_id, sent.extra, sent.partition_key), 2)


async def _post_dataset_event(request: web.Request, sent: inputs.DatasetEventBody) -> Item:
    return views.as_sent(await _post(request, sent, sent.dataset_uri, sent.extra or {}), 1)


def _routes() -> Iterator[Route]:
    for version, noun, list_all, show, post in (
        (1, "dataset", _list_datasets, _show_dataset, _post_dataset_event),
        (2, "asset", _list_assets, _show_asset, _post_asset_event),
    ):
        assets = Route(
            method="GET",
            path=f"{AIRFLOW}{{project}}/api/v{version}/{noun}s",
            name=f"listAssetsV{version}",
            summary="List the assets that accept events",
            role=Role.VIEWER,
            scope=Within.IN_PROJECT,
            handler=list_all,
        )
        yield assets
        yield replace(
            assets,
            method="POST",
            path=f"{assets.path}/events",
            name=f"submitAssetEventV{version}",
            summary="Update an asset",
            role=Role.OPERATOR,
            handler=post,
        )
        yield replace(
            assets, path=f"{assets.path}/{{{noun}}}", name=f"showAssetV{version}", summary="Get an asset", handler=show
        )


ROUTES: Final = tuple(_routes())
