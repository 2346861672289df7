"""The command that a hint gives for past ticks of a job: a backfill of their days, or else a replay of their times."""

from __future__ import annotations

from collections.abc import Iterable
from functools import partial
from typing import Final

from agent.lineage.changes import needs_older
from agent.lineage.job_keys import job_of
from agent.lineage.times import Tick
from agent.runtable.rows.tick_rows import TickRecord, TickState
from agent.runtable.table import Table
from agent.runtable.views.tick_names import TickWords, replay_command, suggested_replay
from agent.service.data_days import JobWindows
from agent.service.day_options import exact_days, period_arguments
from agent.util.suggested_commands import SuggestedCommand, Verb, flags, positional

_NOT_LOADED: Final = frozenset(
    {
        TickState.NONE,
        TickState.EARLIER,
        TickState.OUTAGE,
        TickState.NEW_PARTITION,
        TickState.DISABLED,
        TickState.FAILURES,
        TickState.INVALID,
        TickState.BLOCKED,
        TickState.FAILED,
        TickState.UPSTREAM_FAILED,
        TickState.FOLLOWED_FAILED,
    }
)
"""The states of the ticks that a backfill certainly runs without `--again`."""


def backfill_command(
    key: str, first_ms: int, last_ms: int, windows: JobWindows, options: Iterable[str] = ()
) -> SuggestedCommand:
    """Return the command that runs exactly the ticks of a job from one to another.

    It is a backfill with `options` if days select these ticks. For single hours of an hourly job it is a replay.
    """
    of_job = windows.known.get(key)
    days = exact_days(of_job, first_ms, last_ms)
    if of_job is None or days is None:
        return suggested_replay(key, first_ms, last_ms)
    # A backfill would run only the newest tick of a job that needs only its latest, and none of a job with state.
    if of_job.latest or of_job.bundle.job.state:
        return suggested_replay(key, first_ms, last_ms)
    return SuggestedCommand(Verb.BACKFILL, positional(key) + period_arguments(*days), flags(*options))


def command_for_ticks(table: Table, windows: JobWindows, key: str, first_ms: int, last_ms: int) -> str:
    """Return `backfill_command` with the options without which it would leave out the first or the last tick."""
    of_job = windows.known.get(key)
    record = table.rows.records.get(key)
    if of_job is None or record is None:
        return replay_command(key, first_ms, last_ms)
    options = []
    if needs_older(table, of_job.kind, Tick(*job_of(key), first_ms)):
        options.append("older")
    if _needs_again(record, first_ms) or _needs_again(record, last_ms):
        options.append("again")
    return str(backfill_command(key, first_ms, last_ms, windows, options))


def words_by_day(table: Table, windows: JobWindows) -> TickWords:
    """Return the words with which explanations name days, and the commands that load them."""
    return TickWords(windows.day, partial(command_for_ticks, table, windows))


def _needs_again(record: TickRecord, tick_ms: int) -> bool:
    return record.dismissed.covers(tick_ms) or record.states.at(tick_ms) not in _NOT_LOADED
