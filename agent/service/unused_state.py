"""Stored state that an apply takes out of use, or that hides a new first value."""

from __future__ import annotations

from typing import Final

import msgspec

from agent.errors import Refusal
from agent.jobspec import state
from agent.jobspec.jobspec import JobSpec
from agent.jobspec.watchers import EPOCH
from agent.runtable.indexes import families
from agent.runtable.rows.state_rows import NO_STATE
from agent.runtable.table import Table
from agent.runtable.ticks.triggered import trigger_of, watched_by, watcher_of

SHOWN_MAX: Final = 300  # characters of a state in a note


class UnusedStateView(msgspec.Struct, frozen=True):
    """Stored keys of a job's state that go out of use, or that hide a changed first value. `note` has the remedy."""

    job: str
    keys: list[str]
    note: str


def of_change(table: Table, project: str, old: JobSpec, new: JobSpec) -> list[UnusedStateView]:
    """Return the stored keys that the new version of a job drops, and those that hide its new first values."""
    found = _of_keys(table, project, new.name, old.state or {}, new.state or {})
    if watcher := watcher_of(table.rows, project, new.name):
        found += _of_keys(table, project, watcher, _watched(old), _watched(new))
    return found


def refuse_renamed_keys(table: Table, project: str, old: JobSpec, new: JobSpec) -> None:
    """Raise Refusal if a job replaces a key that has advanced with a new one, which would start from the beginning."""
    before, after = old.state or {}, new.state or {}
    if before.keys() <= after.keys():
        return
    for name in families.expanded(table.rows, project, [new.name]):
        stored = _stored(table, project, name)
        added = {key: first for key, first in after.items() if key not in before and key not in stored}
        advanced = {key: stored[key] for key, first in before.items() if stored.get(key, first) != first}
        lost = {key: value for key, value in advanced.items() if key not in after and value not in added.values()}
        if added and lost:
            text = f"{name} would drop its stored state {_shown(lost)}, and start again from {_shown(added)}"
            hint = (
                "to continue from there, use the stored value as the new key's initial value; "
                "to start again, leave the old key in `state` for this apply, and remove it in the next"
            )
            raise Refusal("state_renamed", text, 409, hint=hint)


def _watched(job: JobSpec) -> state.State:
    """Return the first values of the state of a job's watcher."""
    return dict(job.trigger.watch.state) if job.trigger and job.trigger.watch else {}


def _of_keys(table: Table, project: str, name: str, before: state.State, after: state.State) -> list[UnusedStateView]:
    dropped = {}
    hiding = {}
    for key, value in _stored(table, project, name).items():
        if key in after:
            has_new_first = key not in before or before[key] != after[key]
            if has_new_first and value != after[key]:
                hiding[key] = value
        elif key in before:
            dropped[key] = value
    command = f"`prime job state {name} --set JSON --reason TEXT`"
    found = []
    if dropped:
        note = f"{name} no longer uses its stored state {_shown(dropped)}"
        if after and watched_by(name, trigger_of(table.rows, project, name)):  # a watcher starts reading at once
            note += "; to continue from there under another key, use it as that key's initial value"
        elif after:
            note += f"; to continue from there under another key, run {command} after applying"
        found.append(UnusedStateView(name, list(dropped), note))
    if hiding:
        note = f"{name} resumes from its stored state {_shown(hiding)}; to use the new initial value, run {command}"
        found.append(UnusedStateView(name, list(hiding), note))
    return found


def of_deletion(table: Table, project: str, name: str) -> list[UnusedStateView]:
    """Return the stored keys that are deleted with a job and its watcher, and a note if it has held changes."""
    owners = filter(None, (name, watcher_of(table.rows, project, name)))
    found = [one for owner in owners for one in _deleted(table, project, owner)]
    if f"{project}/{name}" in table.rows.held_files:
        note = f"the held changes are discarded along with {name}, so a job that replaces it may repeat its work"
        found.append(UnusedStateView(name, [], note))
    return found


def _deleted(table: Table, project: str, name: str) -> list[UnusedStateView]:
    stored = _stored(table, project, name)
    if not stored:
        return []
    remedy = "to continue from there in another job, run `prime job state JOB --set JSON --reason TEXT`"
    return [UnusedStateView(name, list(stored), f"the state {_shown(stored)} is deleted along with {name}; {remedy}")]


def _stored(table: Table, project: str, name: str) -> state.State:
    stored = state.decoded(table.rows.states.get(f"{project}/{name}", NO_STATE).value)
    return {key: value for key, value in stored.items() if key != EPOCH}


def _shown(values: state.State) -> str:
    text = state.encoded(values).decode()
    return text if len(text) <= SHOWN_MAX else f"{text[:SHOWN_MAX]}..."
