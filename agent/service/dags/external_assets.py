"""The assets that other systems update through Airflow's REST API (docs/design/dags.md#receivers)."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Final

from agent.errors import Refusal
from agent.runtable.rows.catalog_rows import Job, Role
from agent.runtable.rows.grant_rows import Grant
from agent.runtable.rows.model import Origin, Run
from agent.service.auth.caller import Caller
from agent.service.auth.reach import Reach
from agent.service.context import Context, RunRequest
from agent.service.dags.dag_runs import RUN_ID
from agent.service.dags.dags import CACHED_MAX, Dags
from agent.service.jobs.catalog import Catalog
from agent.service.jobs.dag_descriptions import decoded_description
from agent.service.submit.runs import Runs
from agent.util.pacing import in_slices
from agent.util.recent import Recent
from agent.util.text import listed
from prime._dag_assets import param_size
from prime._dag_contract import DAG_FILE, EXTRA, PARTITION_KEY, asset_id, receiver_job, trigger_digest

EXTRA_BYTES_MAX: Final = 48 * 1024  # with its asset and key, an event must fit into a history
EXTRA_DEPTH_MAX: Final = 30
_INTEGERS: Final = range(-(2**63), 2**64)  # those that Airflow can send to a task


@dataclass(frozen=True, slots=True, kw_only=True)
class ExternalAsset:
    """An asset and its receiver.

    Attributes:
        job, row: of the receiver.
        consumers: the DAGs that are scheduled on it.
    """

    id: int
    name: str
    uri: str
    group: str
    extra: dict[str, Any]
    project: str
    job: str
    row: Job
    consumers: tuple[str, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class PostedEvent:
    """A request to update an asset. extra: None = it has none. key, body_hash: as in `RunRequest`."""

    extra: Mapping[str, Any] | None
    partition_key: str | None
    key: str
    body_hash: str


class ExternalAssets:
    """The use cases."""

    def __init__(self, context: Context, catalog: Catalog, dags: Dags, runs: Runs) -> None:
        self._context = context
        self._catalog = catalog
        self._dags = dags
        self._runs = runs
        self._cached = Recent[tuple[str, str], ExternalAsset](CACHED_MAX)

    async def all(self, project: str, reach: Reach) -> list[ExternalAsset]:
        """Return the assets that a caller may read, by ID. Raises Refusal("unknown_project").

        A receiver that no DAG names any longer is left out, because its list of consumers is out of date.
        """
        dags = await self._dags.all(project, reach)
        named = {(dag.row.namespace, name) for dag in dags for name in dag.publishers if not trigger_digest(name)}
        found = []
        async for namespace, name in in_slices(sorted(named)):
            row = self._catalog.applied(project, name)
            if row is not None and row.namespace == namespace and (asset := await self._read(project, name, row)):
                found.append(asset)
        return sorted(found, key=lambda asset: asset.id)

    async def get(self, project: str, wanted: int | str, reach: Reach) -> ExternalAsset:
        """Return the asset with an ID or a URI. Raises Refusal: "unknown_asset", "ambiguous_asset", as `all`."""
        found = [asset for asset in await self.all(project, reach) if wanted in (asset.id, asset.uri)]
        if not found:
            cure = "add it to airflow.external_assets in the project file, and apply"
            raise Refusal("unknown_asset", f"there is no external asset {wanted!r:.250} in {project}; {cure}", 404)
        if len(found) > 1:
            namespaces = listed(sorted(asset.row.namespace for asset in found))
            cure = "use a token for one namespace, or the asset's ID in api/v2"
            raise Refusal("ambiguous_asset", f"{wanted!r:.250} matches assets in {namespaces}; {cure}", 409)
        return found[0]

    async def _read(self, project: str, name: str, row: Job) -> ExternalAsset | None:
        """Return the asset of a receiver, or None if a user has applied another job under its name."""
        cached = self._cached.get((project, name))
        if cached is not None and cached.row == row:
            return cached
        digest = (await self._catalog.job_blob(row)).assets.get(DAG_FILE)
        description = digest and decoded_description(await self._context.load(digest))
        if not description or (asset := description["receives"]) is None:
            return None
        if receiver_job(row.namespace, asset["uri"]) != name:
            return None
        found = ExternalAsset(
            id=asset_id(row.namespace, asset["uri"]),
            **asset,
            project=project,
            job=name,
            row=row,
            consumers=tuple(description["consumers"]),
        )
        return self._cached.put((project, name), found)

    async def post(self, asset: ExternalAsset, event: PostedEvent, caller: Caller) -> Run:
        """Submit the run that publishes an event (P1, P2). Raises Refusal: "not_allowed", "invalid", ..."""
        _require_rights(asset, event, caller)
        _check_extra(event.extra or {})
        request = RunRequest(
            origin=Origin.EVENT,
            key=event.key,
            body_hash=event.body_hash,
            params={EXTRA: event.extra, PARTITION_KEY: event.partition_key or ""},
            why=f"an event from {caller.name}",
        )
        run = (await self._runs.submit(asset.project, asset.job, request, caller)).run
        assert run is not None
        return run


def _check_extra(extra: Mapping[str, Any]) -> None:
    """Raise Refusal for an `extra` that tasks cannot receive. In a history, it would fail every later reader too."""
    if (size := param_size(json.dumps(extra))) > EXTRA_BYTES_MAX:
        cure = "store the data elsewhere, and send its path"
        raise Refusal("too_large", f"extra has {size} bytes, and the limit is {EXTRA_BYTES_MAX}; {cure}", 413)
    _check_value(extra, 0)


def _check_value(value: object, depth: int) -> None:
    if depth > EXTRA_DEPTH_MAX:
        raise Refusal("invalid", f"extra is nested more than {EXTRA_DEPTH_MAX} levels deep; flatten it", 400)
    if isinstance(value, int) and value not in _INTEGERS:
        raise Refusal("invalid", "extra contains an integer of more than 64 bits; send it as a string", 400)
    if isinstance(value, dict | list):
        for inner in value.values() if isinstance(value, dict) else value:
            _check_value(inner, depth + 1)


def _require_rights(asset: ExternalAsset, event: PostedEvent, caller: Caller) -> None:
    """Raise Refusal unless a caller could trigger the consumers with the same text. It can become a command."""
    place = asset.project, asset.row.namespace
    caller.rights.require(Role.OPERATOR, *place)
    has_free_key = event.partition_key is not None and not RUN_ID.fullmatch(event.partition_key)
    if (event.extra or has_free_key) and not caller.rights.allows(Role.USER, *place):
        what = "extra" if event.extra else "this partition_key"
        raise caller.rights.refusal(f"the grant {Grant(Role.USER, *place)} to send {what}")
