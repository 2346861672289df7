"""The refresh of models on dbt 2: a manual run with dbt's own flag, which the ledger counts (docs/design/reads.md)."""

from __future__ import annotations

import shlex
from collections.abc import Collection, Container, Iterable, Mapping
from typing import Final, NamedTuple

from agent.jobspec.reads import JobKey
from agent.jobspec.tables.dbt_models import Model
from agent.lineage.listing import Listing
from prime._dbt_contract import NATIVE_REFRESH, OWN_CONFIG

SELECTED_MAX: Final = 100  # models in one `--select`


class NativeRefresh(NamedTuple):
    """A command, and the tables that it refreshes."""

    tables: Collection[str] = ()
    command: str = ""


def is_native_refresh(overrides: Mapping[str, str], listing: Listing) -> bool:
    """Return whether a run is on dbt 2, and its `--config` does nothing but set dbt's full-refresh flag."""
    settings = [f"{key}={value.lower()}" for key, value in overrides.items() if key not in OWN_CONFIG]
    return settings == [NATIVE_REFRESH] and any(model.dbt2 for model in listing.graph.models)


def run_command(job: JobKey, selectors: Iterable[str], model: Model) -> str:
    """Return the command that refreshes some models of a job. model: any of them."""
    project, name = job
    words = ["prime", "job", "run", name, "-p", project, "--select", " ".join(selectors)]
    options = ["--config", NATIVE_REFRESH] if model.dbt2 else ["--full-refresh"]
    return shlex.join([*words, *options])


def native_refresh(job: JobKey, listing: Listing, wrong: Collection[str], unbuilt: Container[str]) -> NativeRefresh:
    """Return one refresh for all wrong tables of a job on dbt 2, because they may share their children.

    It leaves out the models that must keep their rows, and those below them, which would read the same wrong rows.
    unbuilt: the tables that get new data or code with their next build.
    """
    flow = listing.flow
    above_shared = flow.above(filter(flow.is_shared, flow.keeping))  # each step would drop the rows of the others
    tables = {table for table in wrong if flow.keeping[table].dbt2 and flow.permits_refresh(table)} - above_shared
    tables -= flow.below({*wrong} - tables)
    topmost = sorted(tables - flow.strictly_below(tables) or tables)[:SELECTED_MAX]  # a circle has no top
    if not topmost:
        return NativeRefresh()
    selected = flow.below(topmost)
    selectors = [f"{flow.keeping[table].name}+" for table in topmost]
    selectors += sorted(listing.of[table][0].name for table in _parents_to_build(listing, selected, unbuilt))
    command = run_command(job, selectors[:SELECTED_MAX], flow.keeping[topmost[0]])
    return NativeRefresh(selected & tables, f"{command} --wait")


def _parents_to_build(listing: Listing, selected: set[str], unbuilt: Container[str]) -> set[str]:
    """Return the views and plain tables without whose build a refresh would miss rows."""
    flow = listing.flow
    parents = flow.plain_parents(selected) - selected
    if any(flow.keeping[table].flag_parents for table in selected & flow.keeping.keys()):
        return parents  # they supply the full history only if they are built with the flag
    return {table for table in parents if table in unbuilt}
