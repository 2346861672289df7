"""The reader of the `env` and `secrets` keys, which a job and each of its instances can have."""

from __future__ import annotations

import re
from collections.abc import Collection
from typing import Any, Final

from msgspec import UNSET

from agent.jobspec.environment import JOB_VARIABLES, WINDOW_DATES
from agent.jobspec.files.node_reader import Reader
from agent.jobspec.yaml_document import shorten

_NAME: Final = re.compile(r"[A-Za-z_][A-Za-z0-9_]*")
_PRIME_PREFIX: Final = "PRIME_"

_RESERVED: Final = frozenset({
    *("JOB_DIR", "OPTIMUS_HOST", "OPTIMUS_HOSTNAME", "WORKSPACE", "WORKSPACE_LOST", "JOB_DESTINATION"),
    *("DSTART", "DEND", "START_DATE", "END_DATE", "EXECUTION_TIME", "SCHEDULE_TIME", "SCHEDULE_DATE"),
})  # fmt: skip
_SET_IN_CONFIG: Final = frozenset({"JOB_LABELS", "INSTANCE_TYPE", "INSTANCE_NAME", "SCHEDULED_AT"})
"""prime's variables that a config value may override, as in Optimus."""


def freed_names(job: Reader) -> tuple[str, ...]:
    """Return the names of prime's environment variables that a job may set in `env` and `secrets`."""
    window = (job if job.has("steps") else job.child("task")).child("window")
    has_window = window.string("size", "") or window.string("preset", "")
    return (*JOB_VARIABLES, *(() if has_window else WINDOW_DATES))


def read_environment(reader: Reader, freed: Collection[str], config: Collection[str] = ()) -> dict[str, Any]:
    """Read `env` and `secrets` as spec fields, without invalid ones.

    freed: the result of `freed_names`. config: the names in `config` beside them.
    """
    env = {}
    taken = dict.fromkeys(config, "config")
    for name, template in reader.string_map("env").items():
        if problem := _name_problem(name, taken, freed) or _value_problem(name, template):
            reader.child("env").problem(name, problem[0], hint=problem[1])
        else:
            env[name] = template
    taken |= dict.fromkeys(env, "env")
    secrets = []
    for name in dict.fromkeys(reader.strings("secrets")):
        if problem := _secret_problem(name, taken, freed):
            reader.problem("secrets", problem[0], hint=problem[1])
        else:
            secrets.append(name)
    return {"env": env or UNSET, "secrets": tuple(secrets) or UNSET}


def _value_problem(name: str, template: str) -> tuple[str, str] | None:
    """Return a message and a hint if a value expects another tool to expand it. They never quote the value."""
    if "${{" in template:
        hint = 'remove the $, as in {{ .secret.NAME }}; for a literal dollar sign before a template, write {{ "$" }}'
        return "${{ ... }} is GitHub Actions syntax, and prime would keep the $ in the value", hint
    if re.search(rf"\$\{{?{name}\b", template):
        hint = f'write the whole value, or extend it in the script with `export {name}="...:${name}"`'
        return f"prime does not expand ${name} here, so this would replace {name} instead of extending it", hint
    return None


def _secret_problem(name: str, taken: dict[str, str], freed: Collection[str]) -> tuple[str, str] | None:
    if _NAME.fullmatch(name):
        return _name_problem(name, taken, freed)
    # The entry is not quoted, because it may be `NAME=password`.
    hint = "list only names here, and store each value with `prime secret set NAME`"
    return "expected secret names made of letters, digits and '_', not starting with a digit", hint


def _name_problem(name: str, taken: dict[str, str], freed: Collection[str]) -> tuple[str, str] | None:
    """Return a message and a hint if a name cannot be used. taken: the other key that already sets each name."""
    if not _NAME.fullmatch(name):
        hint = "use letters, digits and '_', and do not start with a digit"
        return f"{shorten(name)} is not a valid environment variable name", hint
    if name in _SET_IN_CONFIG:
        return f"prime sets {name} for every task", "to override it, move it to the task's `config`"
    if (name in _RESERVED and name not in freed) or name.startswith(_PRIME_PREFIX):
        return f"{name} is reserved for prime's own environment variables", "choose another name"
    if name in taken:
        return f"{name} is also set in `{taken[name]}`", "remove one of them"
    return None
