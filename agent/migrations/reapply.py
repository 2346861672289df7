"""The new defaults that show only when a stored job is compared with the one that replaces it (README.md).

prime cannot tell an edit from a new default, so these checks also find some jobs whose files were edited.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import replace
from typing import Final, NamedTuple

from agent.jobspec.bundle import Bundle
from agent.jobspec.environment import written_config
from agent.jobspec.file_archive import Listing
from agent.jobspec.file_entries import IMPLIED_PROJECT
from agent.jobspec.files.implied import with_implied_behavior
from agent.jobspec.instances import tasks_of, written_instances
from agent.jobspec.jobspec import JobSpec, Overlap, StepSpec, WindowSpec
from agent.jobspec.needed_ticks import rebuilds_by_default
from agent.jobspec.python_calls import has_sources
from agent.jobspec.workdir import supports_workdir
from prime._contract import CALL

_CODE: Final = (".py", ".sh", ".sql")
_EXPORT: Final = re.compile(r"\b(ATTACH|COPY|EXPORT)\b|(^|;)\s*\{\{", re.IGNORECASE | re.MULTILINE)
"""A statement that can write a file, or a template in place of a whole statement."""
_EXACT_CONTEXT: Final = re.compile(r'"exact_context":\s*true')


class Reapply(NamedTuple):
    """A job that an earlier release stored, and what an apply replaces it with.

    Attributes:
        planned: the new job. A follower has the schedule of the job that it runs after, as in its runs.
        listings: the content of the new job's `files`.
        asset_texts: those of the stored job. None if one cannot be read.
        has_readers: another job depends on it.
    """

    stored: Bundle
    planned: JobSpec
    listings: Sequence[Listing] = ()
    asset_texts: Sequence[str] | None = None
    has_readers: bool = False


def inherits_timing(job: Reapply) -> bool:
    """Return whether a follower gets another window or time zone, or starts to need every tick."""
    before, after = job.stored.job, job.planned
    is_same = (_window(before), before.behavior.needs_ticks) == (_window(after), after.behavior.needs_ticks)
    return bool(before.schedule.after) and not is_same


def gets_window_size(job: Reapply) -> bool:
    """Return whether a job's window gets another size. `inherits_timing` covers followers."""
    before, after = _window(job.stored.job), _window(job.planned)
    return not job.stored.job.schedule.after and (before.size, before.preset) != (after.size, after.preset)


def with_planned_zone(job: Reapply) -> Bundle:
    """Return the stored bundle with the new job's schedule and window, which decide its time zone."""
    before, after = job.stored.job, job.planned
    task = replace(before.task, window=after.task.window)
    return replace(job.stored, job=replace(before, schedule=after.schedule, task=task))


def takes_turns(job: Reapply) -> bool:
    """Return whether the new job has `overlap: latest`, or the `queue` that stands for it during an upgrade."""
    return job.planned.behavior.overlap in (Overlap.LATEST, Overlap.QUEUE)


def becomes_rebuild(job: Reapply) -> bool:
    """Return whether a job with readers starts to count as a full rebuild. A function already did."""
    after = job.planned
    return job.has_readers and bool(after.schedule.text) and rebuilds_by_default(after) and not has_sources(after)


def has_default_dependency(job: Reapply) -> bool:
    """Return whether the new job has a dependency without `disabled`."""
    return any(one.job and not one.disabled for one in job.planned.dependencies)


def gets_channels(job: Reapply) -> bool:
    """Return whether a job gets alerts beyond those that it has as an on-demand job."""
    before = job.stored.job
    return bool(_alerts(job.planned) - _alerts(before) - _alerts(with_implied_behavior(before)))


def steps_get_keys(job: Reapply) -> bool:
    """Return whether a step that calls no function gets more settings."""
    steps = {step.instance: step for step in job.planned.steps or ()}
    stored = () if has_sources(job.stored.job) else job.stored.job.steps or ()
    return any(_gets_keys(step, steps[step.instance]) for step in stored if step.instance in steps)


def gets_other_items(job: Reapply) -> bool:
    """Return whether a `for_each` list that is not a function's changes."""
    before, after = ([task.for_each for task in tasks_of(one).values()] for one in (job.stored.job, job.planned))
    return not has_sources(job.planned) and [*filter(None, before)] != [*filter(None, after)]


def gets_other_arguments(job: Reapply) -> bool:
    """Return whether a function's arguments get other sources."""
    before, after = (
        [task.config.get(CALL) for task in tasks_of(one).values()] for one in (job.stored.job, job.planned)
    )
    return before != after


def gets_whole_project(job: Reapply) -> bool:
    """Return whether a job gets the whole project without asking for it."""
    return IMPLIED_PROJECT in (job.planned.files or ())


def gets_empty_folders(job: Reapply) -> bool:
    """Return whether the `files` that a job lists have an empty folder, which no earlier release uploaded."""
    return not gets_whole_project(job) and any(listing.empty_folders for listing in job.listings)


def may_read_file_times(job: Reapply) -> bool:
    """Return whether a job runs code of its own, and lists files that are not code."""
    has_data = any(not path.endswith(_CODE) for listing in job.listings for path in listing.files)
    return has_data and not gets_whole_project(job) and any(map(supports_workdir, job.stored.plugins.values()))


def gets_log_artifacts(job: Reapply) -> bool:
    """Return whether a job gets a log among its artifacts."""
    added = set(job.planned.artifacts or ()).difference(job.stored.job.artifacts or ())
    return any(pattern.endswith(".log") for pattern in added)


def without_plain_assets(job: Reapply) -> Bundle:
    """Return the stored bundle, without its assets if none of them has a template."""
    is_plain = job.asset_texts is not None and not any("{{" in text for text in job.asset_texts)
    return replace(job.stored, assets={}) if is_plain else job.stored


def may_have_export(job: Reapply) -> bool:
    """Return whether a query may export data. One among the job's `files` is not read."""
    before = job.stored.job
    if job.asset_texts is None or before.files:
        return True
    queries = (written_config(before, spec).get("QUERY", "") for _path, spec in written_instances(before))
    return any(map(_EXPORT.search, (*queries, *job.asset_texts)))


def _window(job: JobSpec) -> WindowSpec:
    return job.task.window or WindowSpec()


def _alerts(job: JobSpec) -> set[tuple[str, str]]:
    return {(entry.on, channel) for entry in job.behavior.notify for channel in entry.channels}


def _gets_keys(before: StepSpec, after: StepSpec) -> bool:
    """Ignore the keys that steps do not inherit, and new values in `config`, which can only come from an edit."""
    own = replace(after, for_each=before.for_each, retry=before.retry, window=before.window, after=before.after)
    return replace(own, config=after.config | before.config) != before


def lacked_exact_context(job: Reapply) -> bool:
    """Return whether a DAG may have been stored without `airflow.exact_context`."""
    return not any(map(_EXACT_CONTEXT.search, job.asset_texts or ()))
