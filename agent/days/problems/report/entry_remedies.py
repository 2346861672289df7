"""The advice for the ticks of a job whose `cron` has entries with params. No repair runs them."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from agent.days.problems.survey.wait_nodes import Node
from agent.days.problems.tick_ranges import Ticks
from agent.jobspec.cron_entries import entries_within, own_values, shown
from agent.lineage.job_keys import applied_job
from agent.runtable.rows.tick_rows import WITHOUT_RUN, TickState
from agent.runtable.table import Table
from agent.service.data_days import JobWindows
from agent.util.suggested_commands import SuggestedCommand, Verb, flags, positional
from agent.util.text import listed
from agent.util.timestamps import moment

JOBS_MAX: Final = 5  # in the advice for one problem
COMMANDS_MAX: Final = 20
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
    failed = sorted({node.ticks.key for node in nodes if _has_run(node)})
    for project, job in failed[:JOBS_MAX]:
        yield (
            f"each run of {job} has its own params, so retry each one with `prime run retry RUN`, "
            "adding --latest if you have fixed the job; "
            f"`prime run list --job {job} -p {project}` lists them"
        )
    missed = [node.ticks for node in nodes if not _has_run(node)]
    commands = dict.fromkeys(
        f"`prime job run {ticks.key[1]} -p {ticks.project}{options}`"
        for ticks in missed
        for options in _param_options(table, ticks, windows)
    )
    if commands:
        yield f"make up for these times with {listed(commands, COMMANDS_MAX)}, then `{dismissal}`"


def _has_run(node: Node) -> bool:
    """Return whether ticks have a run that can be retried. One whose record has expired cannot."""
    is_gone = node.ending is not None and not node.ending.has_cause
    return bool(node.run_id) and node.ticks.state not in _NO_RUN and not is_gone


def _param_options(table: Table, ticks: Ticks, windows: JobWindows) -> list[str]:
    """Return the params of each entry that has one of some ticks. If the job was edited since, return a placeholder."""
    row = applied_job(table, ticks.key)
    known = windows.known.get(ticks.path)
    if row is None or known is None or row.updated_at_ms >= ticks.first_ms:
        return [" --param NAME=VALUE"]
    job = known.bundle.job
    values = (own_values(job, entry) for entry in entries_within(job, moment(ticks.first_ms), moment(ticks.last_ms)))
    return ["".join(f" --param {shown({name: value})}" for name, value in own.items()) for own in values]
