"""The state of a job as the argument of a function, and the changes that the function has made to it."""

from __future__ import annotations

import json

from prime._basics import Fail
from prime._contract import STATE_BYTES_MAX, STATE_FILE
from prime._packed import check, dumps

TYPE_CHECKING = False  # `typing` takes longer to import than all of this module
if TYPE_CHECKING:
    from pathlib import Path
    from typing import Any


def read(folder: Path) -> dict[str, Any]:
    """Return the state that the run of an attempt has loaded."""
    return dict(json.loads((folder / "in" / STATE_FILE).read_bytes()))


def changes(folder: Path, state: dict[str, Any]) -> dict[str, Any]:
    """Return the keys whose values differ from the loaded ones, also deep inside. Raises prime.Fail."""
    before = read(folder)
    for key in state.keys() - before.keys():
        raise Fail(f"the job's `state` does not declare the key {key!r}; it has {', '.join(before)}")
    for key in before.keys() - state.keys():
        raise Fail(f"the function has deleted state[{key!r}]; give it a value such as None instead")
    found = {key: value for key, value in state.items() if _as_json(key, value) != dumps(before[key])}
    if (size := len(dumps(state))) > STATE_BYTES_MAX:
        raise Fail(f"the state has {size} bytes, and the limit is {STATE_BYTES_MAX}; keep lists in a table")
    return found


def _as_json(key: str, value: object) -> bytes:
    try:
        check(value)
        return dumps(value)
    except ValueError as error:
        raise Fail(f"state[{key!r}] is not JSON: {error}") from None
