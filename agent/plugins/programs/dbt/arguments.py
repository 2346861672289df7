"""What the task `dbt` reads and changes in dbt's command line."""

from __future__ import annotations

import re
from collections.abc import MutableMapping, Sequence
from datetime import datetime, timezone
from typing import Final

from ..reporting import warn

_EVENT_TIME: Final = r"--event-time-(?:start|end)"
_EVENT_TIME_VARIABLE: Final = r"DBT_(?:ENGINE_)?EVENT_TIME_(?:START|END)"


def option(arguments: Sequence[str], name: str) -> str | None:
    """Return the value of an option, given as `--name VALUE` or `--name=VALUE`. The last one counts."""
    value = None
    for before, word in zip(("", *arguments), arguments, strict=False):
        if before == name:
            value = word
        elif word.startswith(f"{name}="):
            value = word.partition("=")[2]
    return value


def with_utc_times(arguments: Sequence[str], variables: MutableMapping[str, str]) -> list[str]:
    """Return the arguments with the event times of microbatch models in UTC, and change those among the variables.

    dbt reads these times as UTC, and refuses one with an offset, such as `.DSTART`.
    """
    start = option(arguments, "--event-time-start") or variables.get("DBT_EVENT_TIME_START")
    window = variables.get("DSTART", "")
    if start == window[:10] and not _in_utc(window).endswith("T00:00:00"):
        warn(
            f"warning: dbt reads {start} as a day in UTC, but the window begins at {window}; "
            "pass the window with --event-time-start {{ .DSTART }} --event-time-end {{ .DEND }}"
        )
    variables.update({name: _in_utc(variables[name]) for name in variables if re.fullmatch(_EVENT_TIME_VARIABLE, name)})
    changed = []
    for before, word in zip(("", *arguments), arguments, strict=False):
        if joined := re.fullmatch(f"({_EVENT_TIME})=(.*)", word):
            changed.append(f"{joined[1]}={_in_utc(joined[2])}")
        else:
            changed.append(_in_utc(word) if re.fullmatch(_EVENT_TIME, before) else word)
    return changed


def _in_utc(text: str) -> str:
    """Return a time with an offset as dbt reads it. Any other text is for dbt to judge."""
    try:
        time = datetime.fromisoformat(re.sub("Z$", "+00:00", text))  # Python 3.10 does not know Z
    except ValueError:
        return text
    return time.astimezone(timezone.utc).strftime("%Y-%m-%dT%H:%M:%S") if time.tzinfo else text
