"""The state of a job: its value, and the changes that instances make (docs/design/tasks.md#state)."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final

import msgspec

from agent.jobspec.jobspec import JobSpec
from agent.jobspec.task_outputs import value_problem
from agent.jobspec.template_lookups import TaskOutputs
from agent.jobspec.yaml_document import nearest, shorten
from agent.util.value_file import header_of
from prime._contract import STATE_BYTES_MAX, STATE_KEY, STATE_LOAD

State = dict[str, Any]
READ_ONLY: Final = "cannot change the state; change it in a step without for_each"


def encoded(state: Mapping[str, object]) -> bytes:
    """Return a state as JSON. Unlike in Python, `1` and `true` differ then."""
    return msgspec.json.encode(state)


def decoded(data: bytes) -> State:
    """Return the state that `encoded` was given."""
    return msgspec.json.decode(data, type=State)


def present(job: JobSpec, stored: Mapping[str, object]) -> State:
    """Return the keys that a job declares, each with its stored value or else its first one."""
    return {key: stored.get(key, first) for key, first in (job.state or {}).items()}


def as_changes(changes: object) -> State:
    """Return the changes that a task or a user has sent. Raises ValueError unless they are an object."""
    if not isinstance(changes, dict):
        raise ValueError(f"expected a JSON object with keys of the state, got {type(changes).__name__}")  # noqa: TRY004
    return changes


def changed(state: State, changes: object) -> State:
    """Return a state with other values for some of its keys. Raises ValueError."""
    changes = as_changes(changes)
    for key in changes:
        if key not in state:
            raise ValueError(f"the job's `state` does not declare the key {shorten(key)}{nearest(key, state)}")
    if (problem := value_problem([changes])) is not None:
        raise ValueError(f"the state {problem}")
    if (size := len(encoded(state | changes))) > STATE_BYTES_MAX:
        raise ValueError(f"the state has {size} bytes, and the limit is {STATE_BYTES_MAX}; keep lists in a table")
    return state | changes


def changes_in(outputs: bytes | None, *, dropped: bool = False) -> object:
    """Return the `_state` in the outputs of a successful attempt. Raises ValueError if it may have been dropped.

    dropped: whether some of them were rejected.
    """
    header = header_of(outputs or b"")
    is_intact = not dropped if header is None else bool(header.about.type)  # a value can be gone, and keep its header
    if not is_intact:
        raise ValueError("a job with state needs valid outputs, because they have its changes")
    return decoded(outputs or b"{}").get(STATE_KEY, {}) if header is None else header.state


def misplaced_keys(loaded: State, outputs: Sequence[bytes]) -> list[str]:
    """Return the keys of a state that have other values in a run's outputs, unless one of them has a `_state`.

    A step may pass such an output to the step that saves it. A function's return value is never meant as state.
    """
    written = [decoded(data) for data in outputs if header_of(data) is None]
    if any(STATE_KEY in one for one in written) or any(map(changes_in, outputs)):
        return []
    written += [one["state"] for one in written if isinstance(one.get("state"), dict)]  # the underscore is missing
    return [key for key, value in loaded.items() if any(one.get(key, value) != value for one in written)]


def for_templates(job: JobSpec, outputs: Mapping[str, TaskOutputs] | None) -> dict[str, State]:
    """Return `.state`: what a run has loaded, or the first values without a run. It is missing until it is loaded."""
    if not job.state:
        return {}
    loaded = outputs[STATE_LOAD].values.get("value") if outputs is not None and STATE_LOAD in outputs else {}
    return {"state": present(job, loaded)} if isinstance(loaded, dict) else {}


def why_not_repeated(job: str) -> str:
    """Return why backfills, replays and repairs repeat no work of a job with state."""
    return f"the job's state decides what runs process; to rewind, use `prime job state {job} --set JSON --reason TEXT`"
