"""The base classes of rows and the number types in rows and commands.

The numbers are bounded, so that sums of committed values can still be encoded.
"""

from __future__ import annotations

from typing import Annotated, Final

import msgspec

COUNT_MAX: Final = 2**53
Count = Annotated[int, msgspec.Meta(ge=0, le=COUNT_MAX)]
Seconds = Annotated[float, msgspec.Meta(ge=0, le=1e9)]
Level = Annotated[int, msgspec.Meta(ge=1, le=127)]
Weight = Annotated[int, msgspec.Meta(ge=-(2**31), le=2**31)]

NEVER: Final = -1  # a time before all times
FOR_EVER: Final = 2**62  # a time after all times


class Row(msgspec.Struct, array_like=True, gc=False):
    """Base of rows that are changed in place: compact in memory and on disk, never part of a reference cycle."""


class FrozenRow(msgspec.Struct, array_like=True, gc=False, frozen=True):
    """Base of rows that are replaced and never changed."""
