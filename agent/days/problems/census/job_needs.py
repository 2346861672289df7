"""Which ticks each job needs. That is in its spec, so it is read once for each spec."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from typing import Final, NamedTuple

from agent.days.spec_facts import SpecFacts
from agent.jobspec.bundle import preset_of
from agent.jobspec.jobspec import JobSpec, WindowSpec
from agent.jobspec.needed_ticks import PastKind, past_kind
from agent.jobspec.python_calls import jobs_read_by_tick
from agent.jobspec.timeline import WindowRule
from agent.jobspec.window_lengths import has_length, is_incremental, with_window_rules
from agent.lineage import job_links
from agent.lineage.job_keys import job_of, path_of
from agent.migrations.old_dags import is_frequent
from agent.runtable import levels
from agent.runtable.rows.tick_rows import ON_PURPOSE, UNDER_WAY, WROTE, TickRecord, TickState
from agent.service.context import Context
from agent.service.jobs.catalog import Catalog
from agent.service.schedules.windows import Presets
from agent.util.pacing import in_slices

_WROTE_OR_UNDER_WAY: Final = WROTE | UNDER_WAY
_UNSUCCESSFUL_AFTER_TASK: Final = WROTE - {TickState.SUCCESS}
_HELD_UP: Final = frozenset({TickState.BLOCKED, TickState.UPSTREAM_FAILED, TickState.FOLLOWED_FAILED})


class Needs(NamedTuple):
    """What a job needs. The default is for a job whose spec cannot be read now: it hides no failure.

    Attributes:
        kind: how it treats its past.
        incremental: no other run covers the time of a tick that is left out.
        takes_only_followed_value: it has no window, and its only input is the value of the job that it runs after.
        checks_rows: its doubtful ticks are shown.
        window: its current window.
        has_days: that window has a length.
        read_by_tick: the names of the jobs whose values it takes tick by tick.
        inputs: the names of all jobs and families whose values it takes.
    """

    kind: PastKind = PastKind.PRESUMED_BY_WINDOW
    incremental: bool = False
    takes_only_followed_value: bool = False
    checks_rows: bool = True
    window: WindowRule | None = None
    has_days: bool = False
    read_by_tick: frozenset[str] = frozenset()
    inputs: frozenset[str] = frozenset()


class JobNeeds:
    """The needs of all jobs with a schedule."""

    def __init__(self, context: Context, catalog: Catalog) -> None:
        self._context = context
        self._facts = SpecFacts(catalog, _needs)
        self._reading = asyncio.Lock()

    async def read(self, *, every: bool) -> Mapping[str, Needs]:
        """Return by `project/job` whether each job needs a success of all its ticks, or only of its latest.

        That is read from the job's spec, and cached. Without `every`, a spec is read only if the answer can change
        which of the job's ticks are a problem.
        """
        async with self._reading:
            self._facts.forget_deleted()
            table = self._context.replica.table
            paths: dict[str, None] = {}  # an ordered set
            async for path, record in in_slices(list(table.rows.records.items())):
                if every or path in self._facts or _depends_on_needs(record):
                    paths[path] = None
                has_dismissed_history = not record.dismissed.is_empty and not record.key_history.is_empty
                if has_dismissed_history:  # its readers may need the values of these days
                    paths |= dict.fromkeys(map(path_of, job_links.downstreams(table, job_of(path))))
            needs = await self._facts.read(paths)
            rows = self._context.replica.table.rows
            if rows.level < levels.SAFE_DEFAULTS:  # the upgrade has yet to close the old ticks of frequent DAGs
                for path, one in needs.items():
                    schedule = rows.schedules.get(path)
                    if one.kind.is_dated and schedule is not None and is_frequent(schedule.terms.timetable):
                        needs[path] = one._replace(kind=PastKind.LATEST_BY_DEFAULT)
            return needs


def _depends_on_needs(record: TickRecord) -> bool:
    """Return whether a job's spec must be read to know which ticks of its record are a problem.

    The spec says whether the job needs all ticks or only the latest. That matters if a tick comes before one that has
    data or is under way: a failure of 4 March may be closed by 5 March. The spec also matters if a tick is stale, has a
    doubtful row count, or was left out on purpose, as by a disabled schedule.
    """
    states = record.states.states  # one for each range of ticks, oldest first
    if not record.stale.is_empty or record.doubts or not ON_PURPOSE.isdisjoint(states):
        return True
    if not record.forgotten_missing.is_empty:
        return True
    if record.repeated:  # a success that has failed in a rerun may still close earlier ticks
        return True
    if not _HELD_UP.isdisjoint(states):  # the window decides which upstream ticks are at fault
        return True
    # Such ticks have data but no success, and one can follow another within a single range.
    if not _UNSUCCESSFUL_AFTER_TASK.isdisjoint(states):
        return True
    if states and states[0] is TickState.NONE:  # the time before the first tick
        states = states[1:]
    after_first_range = states[1:]
    return not _WROTE_OR_UNDER_WAY.isdisjoint(after_first_range)


def _needs(_project: str, job: JobSpec, presets: Presets) -> Needs:
    """Return which ticks a job needs, by its spec and the preset that its window may name.

    `takes_only_followed_value` is set for a job such as `clean(orders)`: it runs after `orders`, takes only the value
    that this job returns, and has no window of its own.
    """
    preset_window = preset_of(job, presets)
    with_rules = with_window_rules(job)
    _owner, _, followed_job = job.schedule.after.rpartition("/")
    has_window = has_length(with_rules, preset_window or job.task.window)
    return Needs(
        kind=past_kind(job, preset_window),
        incremental=is_incremental(with_rules, preset_window or with_rules.task.window),
        takes_only_followed_value=job.inputs == (followed_job,) and not has_window,
        checks_rows=job.behavior.check_rows is not False,
        window=WindowRule(with_rules.version, preset_window or job.task.window or WindowSpec()),
        has_days=has_window,
        read_by_tick=frozenset(jobs_read_by_tick(job)),
        inputs=frozenset(job.inputs or ()),
    )
