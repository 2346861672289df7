"""The options of an instance plan that were added after its stored format was fixed.

`InstancePlan` cannot get another field: earlier releases re-encode plans, so the tables of a mixed cluster would
differ. Later options are therefore stored among its `skip_exit_codes`, as numbers with which no process can exit.
"""

from __future__ import annotations

from collections.abc import Iterable
from functools import lru_cache
from typing import Final, NamedTuple

RESULT_MARK: Final = 1000
DISCARD_MARKS: Final = {True: 1001, False: 1002}
MEMORY_MARK: Final = -(2**32)  # minus `memory_bytes`
LIMIT_MARK: Final = 2**32  # plus `max_active`. Earlier releases expect it to be the last code
_EXIT_CODES: Final = range(RESULT_MARK)


class PlanOptions(NamedTuple):
    """The options, which `InstancePlan` exposes as properties."""

    is_result: bool = False
    max_active: int = 0
    memory_bytes: int = 0
    discards_steps: bool | None = None


def pack_options(codes: Iterable[int], options: PlanOptions) -> tuple[int, ...]:
    """Return the real exit codes among `codes`, followed by the encoded options."""
    packed = [code for code in codes if code in _EXIT_CODES]
    if options.is_result:
        packed.append(RESULT_MARK)
    if options.discards_steps is not None:
        packed.append(DISCARD_MARKS[options.discards_steps])
    if options.memory_bytes:
        packed.append(MEMORY_MARK - options.memory_bytes)
    if options.max_active:
        packed.append(LIMIT_MARK + options.max_active)
    return tuple(packed)


@lru_cache(maxsize=1024)
def unpack_options(codes: tuple[int, ...]) -> PlanOptions:
    """Return the options that are encoded among some exit codes."""
    if not codes:
        return PlanOptions()
    return PlanOptions(
        is_result=RESULT_MARK in codes,
        max_active=max(0, codes[-1] - LIMIT_MARK),
        memory_bytes=max(0, MEMORY_MARK - min(codes)),
        discards_steps=next((value for value, mark in DISCARD_MARKS.items() if mark in codes), None),
    )
