"""The tables and the dbt models that a problem affects, and the jobs that wait for it without need.

A failed dbt run can have built and tested some of its models. Their tables are *spared*: the failure does not count
for them. Jobs are given by their paths, such as `shop/orders`.
"""

from __future__ import annotations

from collections.abc import Collection, Container, Iterable, Mapping, Sequence
from typing import Final

from agent.days.problems.census.open_ticks import OpenTickFinder
from agent.days.problems.problem_views import ProblemModelView
from agent.days.problems.report.reports import Affected
from agent.days.problems.tick_ranges import Ticks
from agent.days.tables.failed_models import Damage, RefreshAdvice, ticks_that_spare, urgency
from agent.days.tables.index import Entry
from agent.days.tables.look import Look
from agent.days.tables.progress import LACKING, TableState, still_lacking
from agent.days.tables.shared import Shared
from agent.jobspec.tables.dbt_models import SNAPSHOT
from agent.lineage import job_links
from agent.lineage.job_keys import job_of, path_of
from agent.lineage.job_links import downstreams, may_be_build, written_by
from agent.lineage.listing import Listing, identity
from agent.lineage.native_refresh import run_command
from agent.runtable.table import Table
from agent.service.auth.reach import UNLIMITED, Reach
from agent.util.graphs import breadth_first
from agent.util.pacing import in_slices

MODELS_MAX: Final = 20
_UNREADABLE: Final = frozenset({TableState.OPEN, TableState.STALE, TableState.EMPTY})

SparedTables = Mapping[str, set[str]]  # by the path of a dbt job: the identities of its spared tables


async def affected_by(
    shared: Shared, finder: OpenTickFinder, reach: Reach, roots: Mapping[str, Sequence[Ticks]], blocked: Sequence[str]
) -> Affected:
    """Return the tables and dbt models that lack data because of one problem, those of failed models first.

    Args:
        roots: by job, the ticks at which the problem begins. The caller may read these jobs.
        blocked: the jobs that wait for these ticks. The caller may read them too.
    """
    models: dict[str, ProblemModelView] = {}  # by table
    spared: dict[str, set[str]] = {}
    advice: list[str] = []
    dbt_roots = await shared.listings.of_jobs(roots)
    for path, listing in dbt_roots.items():
        damage_by_tick = await shared.failed.of_ticks(finder, roots[path])
        if damage_by_tick and not advice:
            newest_damage = damage_by_tick[max(damage_by_tick)]
            advice = _about_refresh(path, newest_damage.advice)
        spared_tables = await _spared_tables(finder, listing, roots[path], damage_by_tick)
        if spared_tables:
            spared[path] = spared_tables
        for damage in damage_by_tick.values():
            async for model in in_slices(damage.models):
                if identity(model.table) not in spared_tables:
                    models.setdefault(model.table, model)  # the newest tick comes first, and its result stays

    jobs = [*roots, *blocked]
    tables = await _written_tables(finder.table, jobs, spared)
    tables += await _tables_of_builds_below(shared, finder, reach, jobs)
    ready_readers = await _ready_readers(shared, finder, spared, blocked)

    urgent_models = sorted(models.values(), key=urgency)
    listed = set(tables)
    of_models = [model.table for model in urgent_models if model.table in listed]
    ordered_tables = list(dict.fromkeys(of_models + tables))
    return Affected(ordered_tables, urgent_models[:MODELS_MAX], ready_readers, advice)


async def _spared_tables(
    finder: OpenTickFinder, listing: Listing, missing: Sequence[Ticks], damage_by_tick: Mapping[int, Damage]
) -> set[str]:
    """Return the tables of a dbt job that lack no data despite its missing ticks, as these runs have built them."""
    spared = set()
    is_complete: dict[tuple[int, ...], bool] = {}  # by the ticks that spare a table. Most tables have the same ones
    async for table in in_slices(listing.of):
        sparing_ticks = ticks_that_spare(table, damage_by_tick)
        if sparing_ticks not in is_complete:
            is_complete[sparing_ticks] = not still_lacking(finder, missing, sparing_ticks)
        if is_complete[sparing_ticks]:
            spared.add(table)
    return spared


async def _written_tables(table: Table, paths: Iterable[str], spared: SparedTables) -> list[str]:
    """Return the names of the tables that some jobs write, without the spared ones."""
    written = ((path, name) for path in paths for name in written_by(table, job_of(path)))
    names = []
    async for path, name in in_slices(written):
        is_spared = path in spared and identity(name) in spared[path]
        if not is_spared:
            names.append(name)
    return names


def _about_refresh(path: str, advice: RefreshAdvice | None) -> list[str]:
    """Return two notes if dbt has advised a full refresh of a model: dbt's whole error, and what to do."""
    if advice is None:
        return []
    model = advice.model
    if model.full_refresh is False or model.kind == SNAPSHOT:
        cure = f"prime never refreshes {model.name}; change its table in the database, and then repair the day"
    else:
        command = run_command(job_of(path), [f"{model.name}+"], model)
        cure = f"`{command} --wait` rebuilds it from scratch; then repair the day"
    return [f"dbt error in {model.name}: {advice.error}", cure]


async def _tables_of_builds_below(
    shared: Shared, finder: OpenTickFinder, reach: Reach, paths: Sequence[str]
) -> list[str]:
    """Return the tables that the caller's builds make from the missing or stale data of some jobs.

    A build replaces all its data in each run, and waits only for the newest day of its input. So if the load of
    5 March has failed, the build of 7 March succeeds and is not blocked. Its table still lacks 5 March.
    """
    builds = await _builds_below(finder.table, paths)
    if not builds:
        return []
    look = Look(shared, await shared.index(), finder, reach)
    entries: list[Entry] = []
    for build in look.readable(builds):
        entries += look.index.written.get(build, ())
    await look.prepare(entries)

    causes = set(paths)
    names = []
    async for entry in in_slices(entries):
        by_job = look.progress(entry)
        if any(path in causes and progress.state in LACKING for path, progress in by_job.items()):
            names.append(entry.name)
    return names


async def _builds_below(table: Table, paths: Sequence[str]) -> list[str]:
    """Return the builds that read some jobs, directly or through other builds."""
    starts = dict.fromkeys(map(job_of, paths))
    jobs = breadth_first(starts, lambda key: (job for job in downstreams(table, key) if may_be_build(table, job)))
    return [path_of(key) async for key in in_slices(jobs) if key not in starts]


async def _ready_readers(
    shared: Shared, finder: OpenTickFinder, spared: SparedTables, blocked: Sequence[str]
) -> list[str]:
    """Return the blocked jobs that could run now: they read tables of a failed dbt job, but only complete ones."""
    if not spared:
        return []
    look = Look(shared, await shared.index(), finder, UNLIMITED)
    ready = []
    async for path in in_slices(blocked):
        inputs = [entry for entry in look.index.read.get(path, ()) if path not in entry.writers]
        reads_failed_job = any(writer in spared for entry in inputs for writer in entry.writers)
        if not reads_failed_job:
            continue
        await look.prepare(inputs)
        if not any(look.state(entry) in _UNREADABLE for entry in inputs):
            ready.append(path)
    return ready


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
