"""Airflow's Variables and Connections as secrets, and the files to which Airflow exports them."""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Final

from agent.errors import PrimeError
from agent.jobspec.files.pools import POOL_PREFIX
from agent.project.airflow.yaml_texts import mapping, read_yaml, typed
from prime._dag_contract import CONNECTION, VARIABLE, secret_name

_FIELDS: Final = ("conn_type", "host", "login", "password", "schema", "port", "extra")
_OF_POOLS: Final = frozenset({"slots", "description", "include_deferred", "team_name"})
_UNLIMITED: Final = 999_999_999


class HasPools(PrimeError):
    """An export has pools instead of secrets. lines: those that define them in `project.config`."""

    def __init__(self, lines: list[str]) -> None:
        super().__init__(
            "contains pools, which are not secrets; add the lines above to project.config in the project file"
        )
        self.lines = lines


def read_export(text: str) -> tuple[dict[str, str], list[str], list[str]]:
    """Return the secrets in a file of `airflow connections export` or `variables export`, its errors, and notes.

    It also reads Astronomer's airflow_settings.yaml. No message quotes a value. Raises HasPools.
    """
    entries, unread = _parsed(text)
    if unread:
        return {}, [f"line {line}: {message}" for line, message in unread], []
    if not isinstance(entries, dict) or not entries:
        return {}, ["expected the JSON or YAML of `airflow connections export` or `airflow variables export`"], []
    if all(isinstance(entry, dict) and "slots" in entry and entry.keys() <= _OF_POOLS for entry in entries.values()):
        pools = pool_lines({name: entry["slots"] for name, entry in entries.items()})
        raise HasPools(pools)
    return *checked((secret_name(prefix, key), key, value) for prefix, key, value in _exported(entries)), list(
        _unread(entries)
    )


def exported_keys(text: str) -> dict[str, str]:
    """Return the keys of the Variables and Connections in a valid export, by the names of their secrets."""
    return {secret_name(prefix, key): key for prefix, key, _value in _exported(_parsed(text)[0])}


def _parsed(text: str) -> tuple[Any, list[tuple[int, str]]]:
    try:
        return json.loads(text), []
    except ValueError, RecursionError:
        return read_yaml(text)


def checked(given: Iterable[tuple[str, str, str]]) -> tuple[dict[str, str], list[str]]:
    """Return the secrets for names, keys and values, and why an agent would refuse some."""
    from agent.runtable.rows.catalog_rows import SECRET_BYTES_MAX, SECRET_NAME

    secrets = dict[str, str]()
    keys = dict[str, str]()
    errors = list[str]()
    for name, key, value in given:
        if keys.setdefault(name, key) != key:
            errors.append(f"{keys[name]} and {key} would both be the secret {name}; rename one")
        elif not SECRET_NAME.fullmatch(name):
            errors.append(f"{key}: its secret name would exceed 100 characters; shorten it")
        elif "\0" in value or len(value.encode(errors="replace")) > SECRET_BYTES_MAX:
            errors.append(f"{key}: expected at most {SECRET_BYTES_MAX} bytes, without a NUL character")
        else:
            secrets[name] = value
    return secrets, errors


def pool_lines(slots: Mapping[Any, Any]) -> list[str]:
    """Return the lines of `project.config` for pools. One with -1 slots has no limit in Airflow."""
    named = {
        f"{POOL_PREFIX}{name}": count for name, count in typed(dict(slots)).items() if name and isinstance(count, int)
    }
    keys = {key: key if re.fullmatch(r"[\w.-]+", key) else json.dumps(key) for key in named}
    return [f"{keys[key]}: {_UNLIMITED if count < 0 else count}" for key, count in named.items()]


def _exported(entries: dict[Any, Any]) -> Iterator[tuple[str, str, str]]:
    """Yield prefix, key and value of each Connection and Variable in a file."""
    astro = entries["airflow"] if entries.keys() == {"airflow"} else None
    if isinstance(astro, dict) and astro.keys() <= {"connections", "pools", "variables"}:
        for entry in _having(astro.get("connections"), "conn_id"):
            fields = {field: entry.get(f"conn_{field.removeprefix('conn_')}") for field in _FIELDS}
            yield CONNECTION, str(entry["conn_id"]), str(entry.get("conn_uri") or _connection(fields))
        for entry in _having(astro.get("variables"), "variable_name"):
            value = entry.get("variable_value")
            yield VARIABLE, str(entry["variable_name"]), "" if value is None else _variable(value)
    elif all(isinstance(entry, dict) and "conn_type" in entry for entry in entries.values()):
        yield from ((CONNECTION, str(key), _connection(entry)) for key, entry in entries.items())
    else:
        yield from ((VARIABLE, str(key), _variable(entry)) for key, entry in entries.items())


def _unread(entries: dict[Any, Any]) -> Iterator[str]:
    """Yield a note for each value of a Connection in Astronomer's settings whose key is not known."""
    known = {f"conn_{field.removeprefix('conn_')}" for field in (*_FIELDS, "id", "uri", "description")}
    for entry in _having(mapping(entries.get("airflow")).get("connections"), "conn_id"):
        for key in sorted(entry.keys() - known):
            yield f"line {getattr(entry['conn_id'], 'line', 1)}: the key {key} of {entry['conn_id']} is ignored"


def _having(entries: object, key: str) -> list[dict[str, Any]]:
    """Return the entries of a list that have a value for a key. Astronomer's template has empty ones."""
    return [one for one in entries if isinstance(one, dict) and one.get(key)] if isinstance(entries, list) else []


def _connection(entry: dict[str, Any]) -> str:
    """Return the JSON of a Connection. Airflow takes only a text as a password, even if that consists of digits."""
    given = {field: entry[field] for field in _FIELDS if entry.get(field) not in (None, "")}
    return json.dumps({field: typed(one) if field in ("port", "extra") else _text(one) for field, one in given.items()})


def _variable(entry: object) -> str:
    """Return the text of a Variable. Airflow exports a text with JSON as its value, and a description around it."""
    if isinstance(entry, dict) and entry.keys() == {"value", "description"}:
        entry = entry["value"]
    return _text(entry)


def _text(value: object) -> str:
    return str(value) if isinstance(value, str) else json.dumps(typed(value), ensure_ascii=False)
