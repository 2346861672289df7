"""The size of the searches among the tests: short in CI, long with `make long`."""

from __future__ import annotations

import os


def effort[T](*, short: T, long: T) -> T:
    """Return `long` where LONG=1, else `short`. A file that calls it is run by `make long`."""
    return long if os.environ.get("LONG") == "1" else short


def examples(long: int) -> int:
    """Return the number of Hypothesis's examples: `long` where LONG=1, at most ten where QUICK=1, else a third."""
    short = long // 3
    if os.environ.get("QUICK") == "1":
        short = min(short, 10)
    return effort(short=short, long=long)
