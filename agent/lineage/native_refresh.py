"""The remedy for out-of-date models on dbt 2: dbt's own full refresh, and then a dismissal (docs/design/reads.md)."""

from __future__ import annotations

import shlex
from collections.abc import Iterable
from typing import Final, NamedTuple

from agent.jobspec.reads import JobKey
from agent.jobspec.tables.dbt_models import Model
from agent.lineage.standing import Standing
from prime._dbt_contract import NATIVE_REFRESH

SELECTED_MAX: Final = 100  # models in one `--select`


class NativeRefresh(NamedTuple):
    """The command that refreshes some tables, and the `[+]NAME[+]` with which to dismiss them afterwards."""

    tables: set[str]
    command: str
    dismissed: list[str]


def refresh_options(model: Model) -> list[str]:
    """Return the options with which `prime job run` refreshes the selected models of this model's job."""
    return ["--config", NATIVE_REFRESH] if model.dbt2 else ["--full-refresh"]


def run_command(job: JobKey, selectors: Iterable[str], model: Model) -> str:
    """Return the command that refreshes some models of a job. model: any of them."""
    project, name = job
    words = ["prime", "job", "run", name, "-p", project, "--select", " ".join(selectors)]
    return shlex.join([*words, *refresh_options(model)])


def native_refresh(standing: Standing) -> NativeRefresh:
    """Return one remedy for all out-of-date models that dbt 2 can refresh, because they may share their children.

    It leaves out the models that must keep their rows, and those below them, which would read the same wrong rows.
    """
    flow = standing.job.listing.flow
    outdated = standing.outdated.keys()
    protected = flow.below(table for table in outdated if not flow.permits_refresh(table))
    above_shared = flow.above(filter(flow.is_shared, flow.keeping))  # each step would drop the rows of the others
    tables = {table for table in outdated - protected - above_shared if standing.model(table).dbt2}
    tables -= flow.below(outdated - tables)
    topmost = sorted(tables - flow.strictly_below(tables) or tables)[:SELECTED_MAX]  # a circle has no top
    if not topmost:
        return NativeRefresh(set(), "", [])
    selectors = [f"{standing.model(table).name}+" for table in topmost]
    command = f"{run_command(standing.job.key, selectors, standing.model(topmost[0]))} --wait"
    reached = flow.below(topmost) & outdated
    if reached <= tables:
        return NativeRefresh(reached, command, selectors)
    names = sorted(standing.model(table).name for table in reached & tables)
    return NativeRefresh(reached & tables, command, names[:SELECTED_MAX])
