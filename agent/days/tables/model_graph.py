"""The models of a project's dbt jobs, with their links to each other and to other jobs, for the console's graph."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import Final

import msgspec

from agent.days.tables.index import Entry
from agent.days.tables.lineage import Lineage
from agent.days.tables.look import Look
from agent.days.tables.progress import LACKING, TableState
from agent.lineage.job_keys import job_of
from agent.lineage.ledger_rows import OutdatedCause
from agent.lineage.listing import Listing
from agent.util.pacing import in_slices

UNFOLDED_MAX: Final = 40  # a job with more models begins folded
MODELS_MAX: Final = 400  # P12: in one response
LINKS_MAX: Final = 100  # P12: parents of one model, and its readers


class ModelParentView(msgspec.Struct, frozen=True, kw_only=True):
    """A table that a model reads, and a job (`project/job`) that writes it."""

    table: str
    job: str


class GraphModelView(msgspec.Struct, frozen=True, kw_only=True):
    """A dbt model. `kind`, `state`, `blocked`, `result` and `outdated` are those of its table.

    `parents` and `readers` (`project/job`) have at most 100 entries.
    """

    id: str
    table: str
    kind: str | None
    state: TableState
    blocked: bool
    result: str | None
    outdated: OutdatedCause | None
    parents: list[ModelParentView]
    readers: list[str]


class JobModelsView(msgspec.Struct, frozen=True, kw_only=True):
    """A dbt job (`project/job`). `models` is empty while it is folded. Of too many, it has the most urgent ones.

    `outdated_count`: how many of all its models are out of date.
    """

    job: str
    model_count: int
    outdated_count: int
    models: list[GraphModelView]


async def model_graph(
    look: Look, project: str, folded: Collection[str], unfolded: Sequence[str]
) -> list[JobModelsView]:
    """Return the caller's dbt jobs of a project. A small job shows its models, unless the user has folded it.

    Args:
        folded: the names of the jobs whose models the user has hidden.
        unfolded: those whose models the user has asked for, in that order. If not all fit, the last one comes first.
    """
    listings = await _dbt_jobs(look, project)
    click_number = {f"{project}/{name}": number for number, name in enumerate(unfolded, start=1)}
    last_unfolded_first = sorted(listings, key=lambda path: -click_number.get(path, 0))

    room = MODELS_MAX
    jobs = []
    for path in last_unfolded_first:
        _project, name = job_of(path)
        model_count = len(listings[path].of)
        is_small = model_count <= min(UNFOLDED_MAX, room)
        shows_models = path in click_number or (is_small and name not in folded)
        models = await _models(look, path, listings[path], limit=room) if shows_models else []
        room -= len(models)
        standing = await look.shared.ledgers.of_job(job_of(path))
        outdated_count = 0 if standing is None else len(standing.outdated)
        jobs.append(JobModelsView(job=path, model_count=model_count, outdated_count=outdated_count, models=models))
    return jobs


async def _dbt_jobs(look: Look, project: str) -> dict[str, Listing]:
    """Return by path the listings of the caller's jobs in a project that have dbt models."""
    prefix = f"{project}/"
    of_project = [path async for path in in_slices(look.index.written) if path.startswith(prefix)]
    listings = await look.listings(look.readable(of_project))
    return {path: listing for path, listing in listings.items() if listing.of}


async def _models(look: Look, path: str, listing: Listing, limit: int) -> list[GraphModelView]:
    """Return the models of a dbt job. If it has more than `limit`, return the most urgent ones."""
    entries = [entry for entry in look.index.written[path] if entry.identity in listing.of]
    await look.prepare(entries)
    if len(entries) > limit:
        ranks = {entry: _rank(look, entry) async for entry in in_slices(entries)}
        entries.sort(key=lambda entry: ranks[entry])
    shown = entries[:limit]
    return [await _model(look, path, listing, entry) async for entry in in_slices(shown)]


def _rank(look: Look, entry: Entry) -> tuple[bool, bool, bool]:
    """Return the key that sorts models: out-of-date ones first, then those that lack data, then those with readers."""
    is_outdated = look.outdated(entry) is not None
    lacks_data = look.state(entry) in LACKING
    has_readers = bool(look.readers(entry))
    return not is_outdated, not lacks_data, not has_readers


async def _model(look: Look, path: str, listing: Listing, entry: Entry) -> GraphModelView:
    """Return the model by which the job `path` builds a table, with its state and its neighbours."""
    model = listing.of[entry.identity][0]
    builder = await look.builder(entry)
    result = await builder.history.result(entry.identity) if builder else None
    parents = []
    for link in await Lineage(look).above(entry):
        if link.job == path:  # another job can build the same table from other ones
            parents += [ModelParentView(table=link.table.name, job=writer) for writer in link.table.writers]
    return GraphModelView(
        id=model.id,
        table=entry.name,
        kind=model.kind or None,
        state=look.state(entry),
        blocked=look.is_blocked(entry),
        result=result,
        outdated=look.outdated(entry),
        parents=parents[:LINKS_MAX],
        readers=look.readers(entry)[:LINKS_MAX],
    )
