"""The tables that are stale because the data of one job has changed."""

from __future__ import annotations

from collections.abc import Collection, Container

from agent.days.tables.shared import Shared
from agent.lineage import job_links
from agent.lineage.job_keys import job_of, path_of
from agent.lineage.job_links import written_by
from agent.lineage.listing import Listing, identity
from agent.runtable.table import Table
from agent.util.pacing import in_slices


async def stale_tables(shared: Shared, table: Table, roots: Collection[str], stale_jobs: Collection[str]) -> list[str]:
    """Return the tables of some stale jobs, each once. Of a dbt job, only the models below a changed table count.

    `roots` are the jobs whose data has changed. If one is stale itself, as after a revision, all its tables count.
    """
    listings = await shared.listings.of_jobs(path for path in stale_jobs if path not in roots)
    changed_jobs = {*roots, *stale_jobs}
    found: dict[str, None] = {}
    async for path in in_slices(sorted(stale_jobs)):
        names = list(written_by(table, job_of(path)))
        listing = listings.get(path)
        if listing is not None:  # a dbt job
            changed = _changed_sources(table, path, listing, changed_jobs)
            if changed is not None:
                names = [name for name in names if _is_made_from(listing, name, changed)]
        found.update(dict.fromkeys(names))
    return list(found)


def _changed_sources(table: Table, path: str, listing: Listing, changed_jobs: Container[str]) -> int | None:
    """Return the sources of a dbt job that some changed jobs write, as a mask with one bit for each source.

    The result is None if any model may be affected, because no table explains why the job depends on one of them.
    """
    sources = 0
    for upstream in job_links.upstreams(table, job_of(path)):
        if path_of(upstream) not in changed_jobs:
            continue
        of_upstream = 0
        for name in written_by(table, upstream):
            of_upstream |= listing.bits.get(identity(name), 0)
        if not of_upstream:
            return None
        sources |= of_upstream
    return sources or None


def _is_made_from(listing: Listing, name: str, sources: int) -> bool:
    """Return whether a table of a dbt job is made from one of some sources. A table that is no model may be."""
    own_sources = listing.sources.get(identity(name))
    return own_sources is None or bool(own_sources & sources)
