"""Steps with `when`, and which of them must run. It imports nothing from prime.

A job with conditions sorts its fetched rows into "odd" and "even". Odd rows pass an audit, and each kind has its own
step that stores them. Late rows or new code can change the kind, so a rerun may have to take the other branch.
"""

from __future__ import annotations

import zlib
from collections.abc import Mapping
from typing import Any, Final

from tests.days.search.stories import FALSE_GREEN, Broken

AUDIT: Final = "audit"
_CONDITIONS: Final = {"odd": "{{ .tasks.fetch.outputs.odd }}", "even": "{{ not .tasks.fetch.outputs.odd }}"}


def is_odd(fetched: str) -> bool:
    """Return the kind of some fetched rows."""
    return zlib.crc32(fetched.encode()) % 2 == 1


def conditional_steps(store: dict[str, Any], audit: dict[str, Any]) -> dict[str, dict[str, Any]]:
    """Return the steps that follow `fetch`. Even rows are stored only if the audit's skip does not spread."""
    return {
        AUDIT: _only_for("odd", audit, after="fetch"),
        "store": _only_for("even", store, after=AUDIT),
        "store-odd": _only_for("odd", store, after=AUDIT),
    }


def _only_for(kind: str, step: dict[str, Any], after: str) -> dict[str, Any]:
    config = step["config"] | {"ONLY_FOR": kind, "FETCHED": "{{ .tasks.fetch.outputs.rows }}"}
    return step | {"when": _CONDITIONS[kind], "after": [after], "config": config}


def check_start(environment: Mapping[str, str]) -> None:
    """Raise Broken if a step starts although its condition is false. The tables show if one is wrongly skipped."""
    kind = environment.get("ONLY_FOR")
    if kind is not None and is_odd(environment["FETCHED"]) != (kind == "odd"):
        raise Broken(FALSE_GREEN, f"{environment['WORK']} started, although it is only for {kind} rows")
