"""The encoding of four `InstancePlan` fields below feature level 24.

Earlier releases store them among the plan's `skip_exit_codes`, as *marks*: numbers with which no process can exit.
Stored runs and replays keep their marks.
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
