"""The outputs that a task writes: JSON that later instances of its run read as `.tasks.NAME.outputs.KEY`."""

from __future__ import annotations

import sys
from collections.abc import Iterator, Mapping
from itertools import chain
from typing import Final, TypeGuard

import msgspec

from agent.jobspec.secret_search import SecretSearch
from agent.util.value_file import body_of, header_of
from prime._contract import DEPTH_MAX, OUTPUTS_BYTES_MAX, RETURN_KEY

TOO_DEEP: Final = f"nests lists and maps deeper than {DEPTH_MAX} levels"

_encoder: Final = msgspec.json.Encoder()


class OutputsRefused(ValueError):
    """The outputs are refused. The message gives the reason and quotes none of them."""


def parse_outputs(data: bytes) -> dict[str, object]:
    """Return the outputs in an `outputs.json`: {key: value}. Raises OutputsRefused."""
    value = _parse(data)
    if not isinstance(value, dict):
        raise OutputsRefused("must hold a JSON object, whose keys are the outputs' names")
    return value


def parse_return(data: bytes) -> dict[str, object]:
    """Return the outputs in Airflow's `return.json`, which may hold any value. Raises OutputsRefused.

    An object gives its own keys. Any other value is the output `return_value`. An empty file has no outputs.
    """
    if not data.strip():
        return {}
    value = _parse(data)
    return value if isinstance(value, dict) else {RETURN_KEY: value}


def _parse(data: bytes) -> object:
    if len(data) > OUTPUTS_BYTES_MAX:
        raise OutputsRefused(f"is larger than the {OUTPUTS_BYTES_MAX} bytes that outputs may have")
    try:
        value: object = msgspec.json.decode(data.decode())
    except RecursionError:
        raise OutputsRefused(TOO_DEEP) from None
    except UnicodeDecodeError:
        raise OutputsRefused("is not UTF-8, as JSON has to be") from None
    except msgspec.DecodeError as error:
        raise OutputsRefused(f"cannot be read as JSON: {error}") from None
    if (problem := value_problem(value)) is not None:
        raise OutputsRefused(problem)
    return value


def value_problem(value: object) -> str | None:
    """Return why templates cannot read a value from JSON; None = they can."""
    for depth, parts in enumerate(_levels(value)):
        if depth > DEPTH_MAX and any(isinstance(part, dict | list) for part in parts):
            return TOO_DEEP
        if any(abs(part) > sys.float_info.max for part in parts if type(part) is int):
            return "has a number that is too large"
    return None


def _levels(value: object) -> Iterator[list[object]]:
    """Yield the parts of a value at each depth: the value itself, and the keys and values in its maps."""
    parts = [value]
    while parts:
        yield parts
        above, parts = parts, []
        for part in above:
            if isinstance(part, dict):
                parts += part
                parts += part.values()
            elif isinstance(part, list):
                parts += part


def encode_outputs(values: Mapping[str, object]) -> bytes:
    """Return the blob of outputs. Keys keep their order. Raises OutputsRefused if they are too large."""
    data = _encoder.encode(values)
    if len(data) > OUTPUTS_BYTES_MAX:
        raise OutputsRefused(f"has {len(data)} bytes of outputs; at most {OUTPUTS_BYTES_MAX} are kept")
    return data


def decode_outputs(data: bytes) -> dict[str, object]:
    """Return the outputs in a blob. Those of a function are its value as JSON, if that is small enough.

    Raises msgspec.ValidationError for bytes that no agent can have stored.
    """
    outputs, why = explained_outputs(data)
    return {} if why else outputs  # a client would take a part of a value for all of it


def explained_outputs(data: bytes) -> tuple[dict[str, object], str]:
    """Return the outputs in a blob, and why a function's value gives none or not all. Raises as `decode_outputs`."""
    if (header := header_of(data)) is None:
        return msgspec.json.decode(data, type=dict[str, object]), ""
    if header.gone:
        return msgspec.json.decode(body_of(data) or b"{}", type=dict[str, object]), f"its value is gone: {header.gone}"
    if not header.tree:
        return {}, f"its value has more than {OUTPUTS_BYTES_MAX} bytes of JSON, so only functions can read it"
    try:
        value = shown_value(body_of(data)[: header.tree], tagged=header.tagged)
    except OutputsRefused as refused:
        return {}, f"its value {refused}, so only functions can read it"
    return value if is_own_outputs(value) else {RETURN_KEY: value}, ""


def shown_value(tree: bytes, *, tagged: bool) -> object:
    """Return the tree of a function's value as JSON, with texts for other types. Raises OutputsRefused."""
    if not tagged:
        return _parse(tree)
    from prime._encoding import shown

    try:
        value: object = shown(msgspec.json.decode(tree))
    except ValueError, LookupError, TypeError, RecursionError:
        raise OutputsRefused("cannot be read as JSON") from None
    if (problem := value_problem(value)) is not None:
        raise OutputsRefused(problem)
    return value


def is_own_outputs(value: object) -> TypeGuard[dict[str, object]]:
    """Return whether the keys of a function's value are its outputs. Any other value is the output `return_value`."""
    return isinstance(value, dict) and bool(value) and RETURN_KEY not in value


def containing_secret(values: Mapping[str, object], search: SecretSearch) -> dict[str, str]:
    """Return the outputs that contain a secret in their name or their value, each with the secret's name."""
    return {name: secret for name, value in values.items() if (secret := secret_in([name, value], search))}


def outputs_without_secrets(tree: bytes, search: SecretSearch, *, tagged: bool) -> bytes:
    """Return the outputs that templates keep of a value with a secret. They follow the header of its gone blob."""
    try:
        value = shown_value(tree, tagged=tagged)
    except OutputsRefused:
        return b""
    outputs = value if is_own_outputs(value) else {}
    hidden = containing_secret(outputs, search)
    return _encoder.encode({name: one for name, one in outputs.items() if name not in hidden})


def tables_without_secrets(tables: Mapping[str, object], search: SecretSearch) -> dict[str, object]:
    """Return the reports of tables whose names are public or have no secret. One with a secret keeps its row count."""
    kept = {name: report for name, report in tables.items() if not secret_in(name, search) or search.is_declared(name)}
    for name in [name for name, report in kept.items() if secret_in(report, search)]:
        report = kept.pop(name)
        if isinstance(report, dict) and isinstance(report.get("rows"), int):
            kept[name] = {"rows": report["rows"]}
    return kept


def secret_in(value: object, search: SecretSearch) -> str:
    """Return the name of a secret that JSON contains, or ""."""
    return search.in_texts(
        part if isinstance(part, str) else _encoder.encode(part).decode()
        for part in chain.from_iterable(_levels(value))
        if not isinstance(part, bool | dict | list | None)
    )
