"""What the task `dbt` reads and changes in dbt's command line."""

from __future__ import annotations

import os
import re
from collections.abc import Collection, MutableMapping, Sequence
from datetime import datetime, timezone
from typing import Final

from prime._contract import WRONG_CONFIG

from ..reporting import Failure

_EVENT_TIME: Final = r"--event-time-(?:start|end)"
_EVENT_TIME_VARIABLE: Final = r"DBT_(?:ENGINE_)?EVENT_TIME_(?:START|END)"
TABLES: Final = ("model", "seed", "snapshot")
BUILDS: Final = {
    "build": TABLES,
    "clone": TABLES,
    "run": ("model",),
    "seed": ("seed",),
    "snapshot": ("snapshot",),
    "test": (),
}
_WITH_VALUES: Final = {
    **dict.fromkeys(("--select", "-s", "--models", "--model", "-m"), "--select"),
    **{name: name for name in ("--exclude", "--resource-type", "--resource-types")},
    **{name: name for name in ("--exclude-resource-type", "--exclude-resource-types")},
}
_WITH_VALUE: Final = frozenset(
    {
        "--selector",
        "--indirect-selection",
        "--state",
        "--vars",
        "--target",
        "-t",
        "--profile",
        "--profiles-dir",
        "--project-dir",
    }
)
_SELECTING: Final = frozenset({*_WITH_VALUES, "--selector", "--indirect-selection"})
_OTHER_COMMANDS: Final = frozenset({"compile", "docs", "list", "ls", "run-operation", "show", "source"})
_SHORT_OPTIONS: Final = re.compile(r"-([dfqx]*)(?:([mst])=?(.*))?", re.DOTALL)  # flags, then one with a value


def variable(name: str) -> str | None:
    """Return a setting of dbt from its variable."""
    return os.environ.get(f"DBT_ENGINE_{name}") or os.environ.get(f"DBT_{name}")


def with_separate_options(arguments: Sequence[str]) -> list[str]:
    """Return the arguments with a word for each short option and its value: `-fsorders` becomes `-f -s orders`."""
    words = []
    for word in arguments:
        found = _SHORT_OPTIONS.fullmatch(word)
        if found is None or word == "-":
            words.append(word)
            continue
        flags, with_value, value = found.groups("")
        words += [f"-{letter}" for letter in flags + with_value]
        if value:
            words.append(value)
    return words


def selection_of(arguments: Sequence[str]) -> tuple[str, list[str]]:
    """Return dbt's command, and those of its arguments that decide what it selects. Raises Failure."""
    command = ""
    kept = list[str]()
    option = ""  # the one to which the next word belongs
    for word in arguments:
        name, equals, value = word.partition("=")
        if option in _WITH_VALUE or (option and not word.startswith("-")):
            kept.append(word)
            option = "" if option in _WITH_VALUE else option
        elif name in _WITH_VALUES or name in _WITH_VALUE:
            kept += [_WITH_VALUES.get(name, name), *([value] if equals else [])]
            option = "" if equals and name in _WITH_VALUE else name
        else:
            command = command or (word if word in BUILDS else "")
            option = ""
    if not command:
        raise Failure(f"expected one of dbt's commands {', '.join(BUILDS)} in ARGS", WRONG_CONFIG)
    return command, kept


def runs_nodes(arguments: Sequence[str]) -> bool:
    """Return whether the command is one of BUILDS, unlike `run-operation seed` or `compile --target test`."""
    for word in without(arguments, _WITH_VALUE):
        if word in BUILDS or word in _OTHER_COMMANDS:
            return word in BUILDS
    return False


def without(arguments: Sequence[str], names: Collection[str]) -> list[str]:
    """Return the arguments without some options that take values, and without these values."""
    kept = []
    dropped = ""  # the option to which the next word belongs
    for word in arguments:
        name, equals, _value = word.partition("=")
        if dropped and not word.startswith("-"):
            dropped = dropped if dropped in _WITH_VALUES else ""
        elif name in names:
            dropped = name if name in _WITH_VALUES or not equals else ""
        else:
            kept.append(word)
            dropped = ""
    return kept


def without_selection(arguments: Sequence[str]) -> list[str]:
    """Return the arguments without those that select nodes."""
    return without(arguments, _SELECTING)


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

    dbt reads these times as UTC, and refuses one with an offset, such as `.DSTART`. Raises Failure for a local day.
    """
    start = option(arguments, "--event-time-start") or variables.get("DBT_EVENT_TIME_START")
    window = variables.get("DSTART", "")
    is_local = not window.endswith(("Z", "+00:00")) and not _in_utc(window).endswith("T00:00:00")
    if start and start == window[:10] and is_local:
        raise Failure(
            f"dbt reads {start} as a day in UTC, but the window begins at {window}; "
            "pass the window with --event-time-start {{ .DSTART }} --event-time-end {{ .DEND }}",
            WRONG_CONFIG,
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
