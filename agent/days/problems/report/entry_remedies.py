"""The advice for the ticks of a job whose `cron` has entries with params. No repair runs them."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from agent.days.problems.survey.wait_nodes import Node
from agent.jobspec.cron_entries import entry_at, own_values, shown
from agent.lineage.job_keys import applied_job
from agent.runtable.rows.tick_rows import WITHOUT_RUN, TickState
from agent.runtable.table import Table
from agent.service.data_days import JobWindows
from agent.util.suggested_commands import SuggestedCommand, Verb, flags, positional
from agent.util.timestamps import moment

_NO_RUN: Final = WITHOUT_RUN | {TickState.FAILED_ELSEWHERE}


def retry_command(table: Table, nodes: Sequence[Node]) -> SuggestedCommand | None:
    """Return the command that retries the newest run among some ticks, or None if they had no run."""
    newest = max(filter(_has_run, nodes), key=lambda node: node.ticks.last_ms, default=None)
    if newest is None:
        return None
    row = applied_job(table, newest.ticks.key)
    was_edited = row is not None and row.updated_at_ms > newest.ticks.last_ms
    return SuggestedCommand(Verb.RETRY, positional(newest.run_id), flags("latest") if was_edited else ())


def entry_advice(table: Table, nodes: Sequence[Node], windows: JobWindows, dismissal: str) -> Iterator[str]:
    """Yield how to make up for some ticks. dismissal: the command that dismisses their problem."""
    if failed := [node for node in nodes if _has_run(node)]:
        project, job = failed[0].ticks.key
        yield (
            f"each run of {job} has its own params, so retry each one with `prime run retry RUN`, "
            "adding --latest if you have fixed the job; "
            f"`prime run list --job {job} -p {project}` lists them"
        )
    if missed := [node for node in nodes if not _has_run(node)]:
        project, job = missed[0].ticks.key
        options = _param_options(table, missed, windows)
        yield f"make up for each missed time with `prime job run {job} -p {project}{options}`, then `{dismissal}`"


def _has_run(node: Node) -> bool:
    return bool(node.run_id) and node.ticks.state not in _NO_RUN


def _param_options(table: Table, missed: Sequence[Node], windows: JobWindows) -> str:
    """Return the params of a single missed tick, unless the job was edited since. Otherwise return a placeholder."""
    ticks = missed[0].ticks
    row = applied_job(table, ticks.key)
    known = windows.known.get(ticks.path)
    if len(missed) == ticks.count == 1 and row and known and row.updated_at_ms < ticks.first_ms:
        job = known.bundle.job
        if entry := entry_at(job, moment(ticks.first_ms)):
            return "".join(f" --param {shown({name: value})}" for name, value in own_values(job, entry).items())
    return " --param NAME=VALUE"
