"""Airflow's Variables: how the stand-in keeps them, and how the functions of Airflow reach it."""

from __future__ import annotations

import json
import os
import re
import zlib
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from prime._dag_contract import CONNECTION, VARIABLE, secret_name

from ..reporting import Failure, warn
from .database.listing import Listing, configured_pools, keys_of
from .home import Note

if TYPE_CHECKING:
    from .attempt import Attempt

Write = Callable[[str, str | None], object]
"""Gets the key of a Variable and its new value; None deletes it."""


class Variables:
    """The Variables as one process of a task sees them. Each read asks the agent, because other tasks can write.

    Keys such as `a-b` and `a.b` have one secret. Only the first gets it, and a task that writes the other fails.
    """

    def __init__(self, attempt: Attempt) -> None:
        self._attempt = attempt
        self._local: dict[str, str | None] = {}
        named = {secret_name(VARIABLE, key): value for key, value in attempt.variables.items()}
        self._applied = {**named, **os.environ}  # from the project file; a secret takes precedence

    def get(self, key: str) -> str | None:
        """Return the value of a Variable; None = it has none. Raises Failure."""
        name = secret_name(VARIABLE, key)
        if key in self._local:
            return self._local[key]
        value = self._stored(name, key)
        return self._applied.get(VARIABLE + key.upper(), self._applied.get(name)) if value is None else value

    def listing(self, *, is_current: bool) -> Listing:
        """Return what the task can read. is_current: False = at its start, without a request. Raises Failure."""
        attempt = self._attempt
        found = attempt.runs.request("airflow-names") if is_current and attempt.runs.has_agent else None
        if found is None:
            stored = dict.fromkeys(attempt.secrets, "")
            pools = configured_pools(attempt.variables)
        else:  # a task has the Connections of its start
            connections = {name: "" for name in attempt.secrets if name.startswith(CONNECTION)}
            current = {name: key for name, key in found["keys"].items() if name.startswith(VARIABLE)}
            stored = current | {name: found["keys"].get(name, "") for name in connections}
            pools = found["pools"]
        keys = keys_of(os.environ, attempt.variables, stored)
        for key, value in self._local.items():
            name = secret_name(VARIABLE, key)
            if value is None:
                keys.pop(name, None)
            else:
                keys.setdefault(name, key)
        return {"keys": keys, "pools": pools}

    def _stored(self, name: str, key: str) -> str | None:
        runs = self._attempt.runs
        found = runs.request(_path(name)) if runs.has_agent else {"value": self._attempt.secrets.get(name)}
        is_of_other_key = found.get("key") not in (None, key)
        value: str | None = None if is_of_other_key else found["value"]
        if value is None:
            self._check_spare(name, key)
        self._hide(name, value)
        return value

    def _check_spare(self, name: str, key: str) -> None:
        """Raise Failure if a Variable only seems unset, because a release before 0.31 gave it a spare secret."""
        suffix = f"_{zlib.crc32(key.encode(errors='replace')):08X}"
        if name + suffix in self._attempt.secrets:
            raise Failure(
                f"the Variable {key} is stored in the secret {name}{suffix}, because another key has the name {name}; "
                f"use the key {key}{suffix} in your code"
            )

    def put(self, key: str, value: str | None, *, lasts: bool) -> None:
        """Set a Variable, or delete it if the value is None. lasts: False = only for this process. Raises Failure."""
        name = secret_name(VARIABLE, key)
        runs = self._attempt.runs
        if lasts and not runs.has_agent:
            warn(f"the change to the Variable {key} is not saved, because `prime job exec` has no agent")
        if not (lasts and runs.has_agent):
            self._local[key] = value
            return
        if value is None and name in self._applied:
            raise Failure(f"the Variable {key} is in the project file, so a task cannot delete it; remove it there")
        try:
            runs.request(_path(name), {"value": value, "key": key}, key=name)
        except Failure as failure:
            raise Failure(f"the Variable {key} cannot be changed: {failure}") from failure
        self._local.pop(key, None)
        self._hide(name, value)

    def _hide(self, name: str, value: str | None) -> None:
        """Keep a new sensitive value out of the XCom values, as well as the one that it replaces."""
        hidden = self._attempt.hidden
        if value is None or hidden.get(name) == value:
            return
        if re.search(self._attempt.dag["sensitive"], f"{name}={value}"):
            hidden.setdefault(f"{name} (its earlier value)", hidden.get(name, ""))
            hidden[name] = value


def _path(name: str) -> str:
    return f"variables/{name.removeprefix(VARIABLE)}"


def read_from_stand_in() -> Callable[[], bool]:
    """Let Airflow pass over the Variables in the task's environment, so that it asks for their present values.

    Those that the task's code sets there still apply. A fork of the task keeps the values of the start, because it
    shares the socket to the stand-in. Return a function that reports whether this process is such a fork.
    """
    from airflow.secrets.environment_variables import EnvironmentVariablesBackend as Backend

    in_environment = Backend.get_variable
    given = dict(os.environ)
    pid = os.getpid()

    def is_fork() -> bool:
        return os.getpid() != pid

    def get_variable(backend: Any, key: str, *_others: object, **_more: object) -> Any:
        names = (VARIABLE + key.upper(), secret_name(VARIABLE, key))
        is_own = any(os.environ.get(name) != given.get(name) for name in names)
        return in_environment(backend, key) if is_own or is_fork() else None

    Backend.get_variable = get_variable
    return is_fork


def keep_in_process(note: Note, *classes: Any) -> None:
    """In the reader, let the DAG files write Variables for this process only. classes: Airflow's `Variable`."""
    from airflow.secrets.environment_variables import EnvironmentVariablesBackend as Backend

    in_environment = Backend.get_variable
    written: dict[str, str | None] = {}

    def write(key: str, value: str | None) -> None:
        written[key] = value
        note(VARIABLE, key, value or "")

    Backend.get_variable = lambda backend, key, *_others, **_more: (
        written[key] if key in written else in_environment(backend, key)
    )
    for one in classes:
        replace_writes(one, write)


def replace_writes(variable: Any, write: Write) -> None:
    """Replace the methods with which a class `Variable` of Airflow writes to its database. They keep its arguments."""

    def put(
        key: str, value: Any, description: Any = None, serialize_json: Any = None, *_others: Any, **_more: Any
    ) -> None:
        del description  # a secret has none
        write(key, json.dumps(value, indent=2) if serialize_json else str(value))

    def update(key: str, value: Any, serialize_json: Any = None, *_others: Any, **_more: Any) -> None:
        variable.get(key)  # raises KeyError
        put(key, value, serialize_json=serialize_json)

    def delete(key: str, *_others: Any, **_more: Any) -> int:
        existed = variable.get(key, None) is not None
        write(key, None)
        return int(existed)

    variable.set = staticmethod(put)
    variable.update = staticmethod(update)
    variable.delete = staticmethod(delete)
