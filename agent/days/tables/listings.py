"""The listings of dbt jobs and of their runs, read from their assets and kept in memory (docs/design/reads.md).

A *listing* has the models and tests that a dbt job selects. The apply stores it as an asset of the job, and each run
keeps the one with which it was accepted. An asset is known by the hash of its content.
"""

from __future__ import annotations

import asyncio
import logging
import sys
from collections.abc import Iterable, Mapping
from typing import Final, NamedTuple

from agent.jobspec import bundle as bundles
from agent.jobspec.tables import dbt_models
from agent.jobspec.tables.dbt_models import Description
from agent.lineage.job_keys import job_of
from agent.lineage.listing import Listing
from agent.migrations.blobs import load_bundle
from agent.runtable.rows.catalog_rows import Job
from agent.runtable.rows.model import Run
from agent.service.context import Context
from agent.service.jobs.catalog import Catalog
from agent.store.errors import BlobError
from agent.util.pacing import in_slices
from agent.util.recent import Recent
from prime._dbt_contract import DESCRIPTIONS, LISTING

log = logging.getLogger("agent.service.tables.listings")

BYTES_MAX: Final = 32 * 1024 * 1024  # P12: of the assets of one kind whose content is in memory
PLACES_MAX: Final = 1_500_000  # the last 50 runs of the largest job can each have another listing
NAMES_MAX: Final = 100_000  # jobs and bundles whose assets are known

_Assets = Mapping[str, str]  # the hashes of a job's LISTING and DESCRIPTIONS, by these names; empty if it has no models


class Places(NamedTuple):
    """What is needed of a listing to read the output `results`, which has one letter for each model and test.

    Attributes:
        of: by the id of a model or test, the position of its letter.
        tables: the id and the table of each model.
    """

    of: Mapping[str, int]
    tables: frozenset[tuple[str, str]]


def _decode_places(data: bytes) -> Places:
    """Return the places in an encoded listing. Its texts are interned, because many listings have the same ones."""
    graph = dbt_models.decode(data)
    positions = {sys.intern(node_id): position for position, node_id in enumerate(graph.order)}
    tables = frozenset((sys.intern(model.id), sys.intern(model.table)) for model in graph.models)
    return Places(positions, tables)


def _decode_listing(project: str, data: bytes) -> Listing:
    """Return an encoded listing of a job in a project."""
    listing = Listing(project, dbt_models.decode(data))
    listing.index_all()
    return listing


class Listings:
    """The reader. A job whose content is on no reachable agent has no models meanwhile."""

    def __init__(self, context: Context, catalog: Catalog) -> None:
        self._context = context
        self._catalog = catalog
        self._assets = Recent[str, _Assets](NAMES_MAX)  # by the hash of a job's spec, or of a run's bundle
        self._listings = Recent[tuple[str, str], Listing](BYTES_MAX)  # by project and asset
        self._descriptions = Recent[str, Mapping[str, Description]](BYTES_MAX)  # by asset
        self._places = Recent[str, Places](PLACES_MAX)  # by asset

    async def of_jobs(self, paths: Iterable[str]) -> dict[str, Listing]:
        """Return by path the listings of those of some applied jobs that have one."""
        assets_by_job = await self._assets_of_jobs(paths)
        listings = {}
        for path, assets in assets_by_job.items():
            project, _job = job_of(path)
            try:
                listings[path] = await self._listing(project, assets[LISTING])
            except BlobError as error:
                log.warning("the content of a job is missing", extra={"job": path, "error": str(error)})
        return listings

    async def of_job(self, path: str) -> Listing | None:
        """Return the listing of an applied job, or None if it has none. Raises BlobError."""
        assets = await self._assets_of_job(path)
        if not assets:
            return None
        project, _job = job_of(path)
        return await self._listing(project, assets[LISTING])

    async def descriptions(self, path: str) -> Mapping[str, Description]:
        """Return what the dbt project of a job declares about its models and sources, by their `schema.table`."""
        assets = await self._assets_of_job(path)
        asset = assets.get(DESCRIPTIONS)
        if asset is None:
            return {}
        known = self._descriptions.get(asset)
        if known is not None:
            return known
        try:
            data = await self._context.load(asset)
            descriptions = await asyncio.to_thread(dbt_models.decode_descriptions, data)
        except (BlobError, ValueError) as error:
            log.warning("the descriptions of models cannot be read", extra={"job": path, "error": str(error)})
            return {}
        return self._descriptions.put(asset, descriptions, weight=len(data))

    async def of_run(self, run: Run) -> Listing:
        """Return the listing with which a run was accepted. Raises BlobError, ValueError."""
        asset = await self._listing_asset_of(run)
        return await self._listing(run.project, asset)

    async def of_bundle(self, bundle: bundles.Bundle) -> Listing:
        """Return the listing of a bundle that has one. Raises BlobError, ValueError."""
        return await self._listing(bundle.project, bundle.assets[LISTING])

    async def places(self, run: Run) -> Places:
        """Return the positions of the models and tests in the results of a run. Raises BlobError, ValueError."""
        asset = await self._listing_asset_of(run)
        known = self._places.get(asset)
        if known is not None:
            return known
        data = await self._context.load(asset)
        places = await asyncio.to_thread(_decode_places, data)
        return self._places.put(asset, places, weight=1 + len(places.of))

    async def _listing(self, project: str, asset: str) -> Listing:
        """Return the listing in an asset, from memory if possible. Raises BlobError, ValueError."""
        known = self._listings.get((project, asset))
        if known is not None:
            return known
        data = await self._context.load(asset)
        listing = await asyncio.to_thread(_decode_listing, project, data)
        return self._listings.put((project, asset), listing, weight=len(data))

    async def _assets_of_job(self, path: str) -> _Assets:
        """Return the dbt assets of one applied job. They are empty if it has no listing."""
        assets_by_job = await self._assets_of_jobs([path])
        return assets_by_job.get(path, {})

    async def _assets_of_jobs(self, paths: Iterable[str]) -> dict[str, _Assets]:
        """Return by path the dbt assets of those of some applied jobs that have a listing. Each spec is read once."""
        jobs: dict[str, Job] = {}
        async for path in in_slices(paths):
            job = self._catalog.applied(*job_of(path))
            if job is not None:
                jobs[path] = job

        unread = [job for job in jobs.values() if self._assets.get(job.spec) is None]
        if unread:
            blobs = await self._catalog.job_blobs(unread)
            async for spec, blob in in_slices(blobs.items()):
                self._assets.put(spec, dbt_models.assets_of(blob.job, blob.assets))

        assets_by_job = {}
        for path, job in jobs.items():
            assets = self._assets.get(job.spec)
            if assets:
                assets_by_job[path] = assets
        return assets_by_job

    async def _listing_asset_of(self, run: Run) -> str:
        """Return the hash of the listing in a run's bundle. Raises BlobError, and ValueError if it has none."""
        assets = self._assets.get(run.bundle)
        if run.bundle and assets is None:
            data = await self._context.load(run.bundle)
            bundle = await asyncio.to_thread(load_bundle, data)
            assets = self._assets.put(run.bundle, dbt_models.assets_of(bundle.job, bundle.assets))
        if not assets:
            raise ValueError("the run did not record its models")
        return assets[LISTING]
