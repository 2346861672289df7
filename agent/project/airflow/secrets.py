"""Airflow's Variables and Connections as secrets, and the files to which Airflow exports them."""

from __future__ import annotations

import json
import re
from typing import Any, Final

VARIABLE: Final = "AIRFLOW_VAR_"
CONNECTION: Final = "AIRFLOW_CONN_"
_FIELDS: Final = ("conn_type", "host", "login", "password", "schema", "port", "extra")


def secret_name(prefix: str, key: str) -> str:
    """Return the secret for a Variable or a Connection, as `plugins/programs/airflow/names.py` looks it up."""
    return prefix + re.sub(r"\W", "_", key.upper(), flags=re.ASCII)


def read_export(text: str) -> tuple[dict[str, str], list[str], list[str]]:
    """Return the secrets in a file of `airflow connections export` or `variables export`, its errors, and notes.

    No message quotes a value.
    """
    from agent.runtable.rows.catalog_rows import SECRET_BYTES_MAX, SECRET_NAME

    entries = _parsed(text)
    if not isinstance(entries, dict) or not entries:
        return {}, ["expected the JSON or YAML of `airflow connections export` or `airflow variables export`"], []
    has_connections = all(isinstance(entry, dict) and "conn_type" in entry for entry in entries.values())
    secrets, keys, errors, notes = dict[str, str](), dict[str, str](), list[str](), list[str]()
    for key, entry in ((str(key), entry) for key, entry in entries.items()):
        name = secret_name(CONNECTION if has_connections else VARIABLE, key)
        value = _connection(entry) if has_connections else _variable(entry)
        if keys.setdefault(name, key) != key:
            errors.append(f"{keys[name]} and {key} would both be the secret {name}; rename one")
        elif not SECRET_NAME.fullmatch(name):
            errors.append(f"{key}: the name of its secret would have more than 100 characters; shorten it")
        elif "\0" in value or len(value.encode(errors="replace")) > SECRET_BYTES_MAX:
            errors.append(f"{key}: expected at most {SECRET_BYTES_MAX} bytes, without a NUL character")
        elif not value:
            notes.append(f"{key} is empty, which a secret cannot be; add it to `variables` in optimus.yaml")
        else:
            secrets[name] = value
    return secrets, errors, notes


def _parsed(text: str) -> object:
    import yaml

    try:
        return json.loads(text)
    except (ValueError, RecursionError):
        try:
            return yaml.safe_load(text)
        except (yaml.YAMLError, ValueError, RecursionError):
            return None


def _connection(entry: dict[str, Any]) -> str:
    return json.dumps({field: entry[field] for field in _FIELDS if entry.get(field) not in (None, "")}, default=str)


def _variable(entry: object) -> str:
    """Return the text of a Variable. Airflow exports a text with JSON as its value, and a description around it."""
    if isinstance(entry, dict) and entry.keys() == {"value", "description"}:
        entry = entry["value"]
    return entry if isinstance(entry, str) else json.dumps(entry, ensure_ascii=False, default=str)
