"""The params that the entries of a job's `cron` give to its scheduled runs. `files/cron_entries.py` reads them."""

from __future__ import annotations

import json
import shlex
from collections.abc import Iterable
from dataclasses import replace
from datetime import datetime
from typing import Final

from agent.jobspec.bundle import Bundle
from agent.jobspec.files import params
from agent.jobspec.files.params import Value
from agent.jobspec.jobspec import CronEntry, JobSpec
from agent.jobspec.timing.cron_sets import EXCEPT
from agent.jobspec.timing.schedules import schedule_of

NOT_REPEATED: Final = "each entry of its `cron` has its own params"
INSTEAD: Final = "retry a failed run with `prime run retry RUN`, or start a new one with `prime job run --param`"


def own_values(job: JobSpec, entry: CronEntry) -> dict[str, Value]:
    """Return the values that an entry sets, in their types."""
    return params.of_entry(job.params, entry)


def values_of(job: JobSpec, entry: CronEntry) -> dict[str, Value]:
    """Return all params of an entry's runs."""
    return params.defaults(job.params) | own_values(job, entry)


def names_set(job: JobSpec) -> set[str]:
    """Return the params that any entry sets."""
    return {name for entry in job.schedule.entries or () for name, _text in entry.params}


def is_constant(job: JobSpec, name: str, given: object) -> bool:
    """Return whether a request gives a param the value that an entry gives it."""
    if name not in names_set(job):
        return False
    values, wrong = params.values({name: job.params[name]}, {name: given})
    of_entries = (own_values(job, entry) for entry in job.schedule.entries or ())
    return not wrong and name in values and any((name, values[name]) in own.items() for own in of_entries)


def entry_at(job: JobSpec, at: datetime) -> CronEntry | None:
    """Return the entry that is due at a time. None: no entry is, or several with different params are."""
    schedule = job.schedule
    due = [one for one in schedule.entries or () if schedule_of(one.cron, schedule.location, "").is_tick(at)]
    return due[0] if due and all(values_of(job, one) == values_of(job, due[0]) for one in due) else None


def given_at(job: JobSpec, at: datetime | None) -> dict[str, object]:
    """Return the params that a request for an entry's scheduled time gives, unless it sets them itself."""
    entry = None if at is None else entry_at(job, at)
    values = {} if entry is None else own_values(job, entry)
    return {name: params.as_given(job.params[name], value) for name, value in values.items()}


def entries_within(job: JobSpec, first: datetime, last: datetime) -> list[CronEntry]:
    """Return the entries that are due from one time to another."""
    schedule = job.schedule
    days_off = "".join(schedule.interval.partition(EXCEPT)[1:])
    ticks = {one: schedule_of(one.cron + days_off, schedule.location, "") for one in schedule.entries or ()}
    return [entry for entry, own in ticks.items() if own.count(first, last)]


def params_at(job: JobSpec, times: Iterable[datetime]) -> list[dict[str, Value]]:
    """Return what the entries set for each of some ticks."""
    return [own_values(job, entry) if (entry := entry_at(job, at)) else {} for at in times]


def scheduled_bundles(bundle: Bundle) -> list[Bundle]:
    """Return a job's bundle with the params of each entry, or as it is if the job has no entries."""
    job = bundle.job
    distinct = {entry.params: entry for entry in job.schedule.entries or ()}
    return [replace(bundle, params=values_of(job, entry)) for entry in distinct.values()] or [bundle]


def shown(values: dict[str, Value]) -> str:
    """Return params as words for a shell, such as `school=north`."""
    texts = {name: one if isinstance(one, str) else json.dumps(one, ensure_ascii=False) for name, one in values.items()}
    return " ".join(f"{name}={shlex.quote(text)}" for name, text in texts.items())
