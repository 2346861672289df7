"""The encoding of four `InstancePlan` fields below feature level 24.

Earlier releases store them among the plan's `skip_exit_codes`, as *marks*: numbers with which no process can exit.
Stored runs and replays keep their marks, so `decode` must stay. `encode` only serves clusters with a 0.27.0 agent.
"""

from __future__ import annotations

from typing import Final

_RESULT: Final = 1000
_DISCARDS_STEPS: Final = 1001
_KEEPS_STEPS: Final = 1002
_MEMORY: Final = -(2**32)  # minus `memory_bytes`
_LIMIT: Final = 2**32  # plus `max_active`. Earlier releases expect it to be the last code


def decode(codes: tuple[int, ...]) -> dict[str, int | bool]:
    """Return the fields that the marks among a plan's exit codes stand for."""
    fields: dict[str, int | bool] = {}
    for code in codes:
        if code == _RESULT:
            fields["is_result"] = True
        elif code in (_DISCARDS_STEPS, _KEEPS_STEPS):
            fields["discards_steps"] = code == _DISCARDS_STEPS
        elif code < _MEMORY:
            fields["memory_bytes"] = _MEMORY - code
        elif code > _LIMIT:
            fields["max_active"] = code - _LIMIT
    return fields


def encode(*, is_result: bool, discards_steps: bool | None, memory_bytes: int, max_active: int) -> tuple[int, ...]:
    """Return the marks to append to a plan's exit codes."""
    marks = []
    if is_result:
        marks.append(_RESULT)
    if discards_steps is not None:
        marks.append(_DISCARDS_STEPS if discards_steps else _KEEPS_STEPS)
    if memory_bytes:
        marks.append(_MEMORY - memory_bytes)
    if max_active:
        marks.append(_LIMIT + max_active)
    return tuple(marks)


def without_memory(codes: tuple[int, ...]) -> tuple[int, ...]:
    """Return a plan's exit codes without the mark for its memory request."""
    return tuple(code for code in codes if code >= _MEMORY)
