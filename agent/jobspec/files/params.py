"""The parameters of a run: declared in the job, set in the request for a run, and read in templates as `.params.X`."""

from __future__ import annotations

import math
import re
from collections.abc import Mapping
from dataclasses import replace
from datetime import UTC
from decimal import Decimal
from typing import Any, Final

import msgspec

from agent.jobspec import file_params
from agent.jobspec.files import param_pattern
from agent.jobspec.jobspec import CronEntry, ParamSpec, ParamType
from agent.jobspec.timing.cron import load_location
from agent.jobspec.yaml_document import nearest, shorten
from agent.util import booleans, dates
from agent.util.text import listed

Value = str | int | float | bool | list[Any] | dict[str, Any] | None

_TEXTS: Final = {
    ParamType.STRING: re.compile(r".*", re.DOTALL),
    ParamType.INTEGER: re.compile(r"[+-]?[0-9]+"),
    ParamType.NUMBER: re.compile(r"[+-]?([0-9]+(\.[0-9]*)?|\.[0-9]+)([eE][+-]?[0-9]+)?"),
}
_EXPECTED: Final = {
    ParamType.STRING: "a string",
    ParamType.INTEGER: "a whole number",
    ParamType.NUMBER: "a number",
    ParamType.BOOLEAN: "true or false",
    ParamType.DATE: "a date as YYYY-MM-DD",
    ParamType.JSON: "a JSON value",
    ParamType.DATETIME: "a time such as 2026-03-08T07:30:00Z",
    ParamType.FILE: "a file",
}
_THOUSANDS: Final = re.compile(r"[+-]?[0-9]{1,3}(,[0-9]{3})+(\.[0-9]+)?")  # 1,000
_THREE_DIGITS: Final = re.compile(r"[1-9][0-9]{2}(,[1-9][0-9]{2})+")  # 101,102
_DECIMAL_COMMA: Final = re.compile(r"[+-]?[0-9]+,[0-9]+")  # 1,5
CHOICES_MAX: Final = 1000
ELEMENTS_MAX: Final = 1024  # of a list (P12)
DEPTH_MAX: Final = 64  # of lists and objects in a JSON value (P12)
DIGITS_MAX: Final = 308  # of a whole number: templates compare it with floats, which end soon after


def read(kind: ParamType, value: object, pattern: str = "") -> Value:
    """Return a parameter's value in its type. value: from JSON, or its text.

    Raises ValueError, with what is expected.
    """
    if kind is ParamType.JSON:
        return _json(value)
    if kind is ParamType.FILE:
        return file_params.read(value)
    if kind is not ParamType.STRING and isinstance(value, str):
        value = value.strip()
    if kind is ParamType.DATETIME and isinstance(value, str):
        return _time(value, "UTC")
    if pattern and isinstance(value, str) and not param_pattern.matches(pattern, value):
        expected = f"a string of at most {param_pattern.VALUE_MAX} characters that matches {pattern}"
        raise ValueError(f"expected {expected}, got {shorten(value)}")
    if isinstance(value, str) and kind not in _TEXTS:
        text = normalised(kind, value)
        return text == "true" if kind is ParamType.BOOLEAN else text
    if isinstance(value, str) and _TEXTS[kind].fullmatch(value):
        return _of_text(kind, value)
    number = isinstance(value, int | float) and not isinstance(value, bool)
    if isinstance(value, int) and number and kind in (ParamType.INTEGER, ParamType.NUMBER):
        return _bounded(value)
    if isinstance(value, float) and kind is ParamType.NUMBER and math.isfinite(value):
        return value
    if isinstance(value, bool) and kind is ParamType.BOOLEAN:
        return value
    shown = shorten(value) if isinstance(value, str) else repr(value)[:100]
    raise ValueError(f"expected {_EXPECTED[kind]}, got {shown}")


def normalised(kind: ParamType, text: str) -> str:
    """Return a boolean, a date or a number in the spelling that every release reads, and other values as they are.

    Raises ValueError.
    """
    if kind not in (ParamType.STRING, ParamType.JSON):
        text = text.strip()
    if kind is ParamType.BOOLEAN:
        try:
            return "true" if booleans.parse(text) else "false"
        except ValueError as error:
            raise ValueError(f"{error}, got {shorten(text)}") from None
    if kind is ParamType.DATE:
        try:
            return dates.parse_day(text).isoformat()
        except dates.NoDate:
            raise ValueError(f"expected {_EXPECTED[kind]}, got {shorten(text)}") from None
        except ValueError as error:
            raise ValueError(f"{text} is not a date: {error}") from None
    return text


def _time(text: str, timezone: str) -> str:
    """Return a time in RFC 3339. One without an offset is in the time zone, and a date means its midnight."""
    try:
        at = dates.beginning(dates.parse(text) if dates.has_clock(text) else dates.parse_day(text))
        if at.tzinfo is None:
            zone = load_location(timezone)
            at = at.replace(tzinfo=zone).astimezone(UTC).astimezone(zone)  # moves a time that the clocks skip
    except dates.NoDate, OverflowError:
        raise ValueError(f"expected {_EXPECTED[ParamType.DATETIME]}, got {shorten(text)}") from None
    except ValueError as error:
        raise ValueError(f"{shorten(text)} is not a time: {error}") from None
    return re.sub(r"\+00:00$", "Z", at.isoformat())


def _elements(spec: ParamSpec, given: object) -> list[object]:
    """Return the unchecked elements of a list, its JSON text, or a text with commas. Raises ValueError."""
    elements = given
    if isinstance(given, str) and given.lstrip().startswith("["):
        elements = _json(given)
    elif isinstance(given, str):
        if ("," in given and _may_contain_comma(spec)) or (spec.type is ParamType.STRING and "\n" in given.strip()):
            raise ValueError(f'{shorten(given)} could be one value or several; write a JSON list such as ["a", "b"]')
        if _may_be_one_number(spec, given.strip()):
            raise ValueError(f"{shorten(given)} could be one number or several; write a JSON list such as [1000, 2]")
        elements = [one.strip() for one in given.split(",")] if "," in given else [given] if given else []
    if not isinstance(elements, list):
        raise ValueError(f"expected a list, got {repr(given)[:100]}")  # noqa: TRY004  as for any other invalid value
    if len(elements) > ELEMENTS_MAX:
        raise ValueError(f"expected a list of at most {ELEMENTS_MAX} values, got {len(elements)}")
    return elements


def _may_be_one_number(spec: ParamSpec, text: str) -> bool:
    """Return whether the commas in a text may separate thousands or decimals. `101,102,103` is a list."""
    has_thousands = _THOUSANDS.fullmatch(text) and not _THREE_DIGITS.fullmatch(text)
    if spec.type is ParamType.NUMBER:
        return bool(has_thousands or (_DECIMAL_COMMA.fullmatch(text) and not _THREE_DIGITS.fullmatch(text)))
    return spec.type is ParamType.INTEGER and bool(has_thousands)


def _may_contain_comma(spec: ParamSpec) -> bool:
    return spec.type is ParamType.STRING and (not spec.choices or any("," in choice for choice in spec.choices))


def _json(given: Any) -> Value:
    """Return a JSON value. A text is always read as JSON, so a string has its quotes."""
    try:
        value: Value = msgspec.json.decode(given) if isinstance(given, str) else given
    except (msgspec.DecodeError, UnicodeError, RecursionError) as error:
        raise ValueError(f'expected JSON such as {{"a": 1}} or "text", got {shorten(given)}: {error}') from None
    level: list[Any] = [value]
    for _ in range(DEPTH_MAX + 1):
        _bounded(max((abs(each) for each in level if isinstance(each, int)), default=0))
        nested = [each for each in level if isinstance(each, dict | list)]
        if not nested:
            return value
        level = [inner for each in nested for inner in (each.values() if isinstance(each, dict) else each)]
    raise ValueError(f"expected JSON with at most {DEPTH_MAX} levels of lists and objects")


def as_given(spec: ParamSpec, value: Value) -> object:
    """Return what a request must give for a parameter to get this value again."""
    return msgspec.json.encode(value).decode() if spec.type is ParamType.JSON else value


def checked(spec: ParamSpec, given: object) -> Value:
    """Return a value as `read` does, if the parameter allows it. Raises ValueError."""
    choices = [read(spec.type, choice) for choice in spec.choices or ()]
    if spec.multiple:
        return [_allowed(replace(spec, multiple=False), one, choices) for one in _elements(spec, given)]
    return _allowed(spec, given, choices)


def _allowed(spec: ParamSpec, given: object, choices: list[Value]) -> Value:
    if spec.timezone and isinstance(given, str):
        return _time(given.strip(), spec.timezone)
    value = read(spec.type, given, spec.pattern or "")
    if choices and value not in choices:
        raise ValueError(f"expected {_expected(spec)}, got {shorten(str(value))}")
    return value


def _expected(spec: ParamSpec) -> str:
    if spec.multiple:
        return "a list"
    return f"one of {listed(list(map(shorten, spec.choices)))}" if spec.choices else _EXPECTED[spec.type]


def _of_text(kind: ParamType, text: str) -> Value:
    if kind in (ParamType.INTEGER, ParamType.NUMBER):
        if not math.isfinite(float(text)):
            raise ValueError(f"{shorten(text)} is too large a number")
        return _bounded(int(Decimal(text))) if _TEXTS[ParamType.INTEGER].fullmatch(text) else float(text)
    return text


def _bounded(value: int) -> int:
    if abs(value) >= 10**DIGITS_MAX:
        raise ValueError(f"the number is too large; an integer can have at most {DIGITS_MAX} digits")
    return value


def defaults(declared: Mapping[str, ParamSpec]) -> dict[str, Value]:
    """Return the values of the parameters that have a default."""
    return {name: _stored(spec, spec.default) for name, spec in declared.items() if spec.default is not None}


def of_entry(declared: Mapping[str, ParamSpec], entry: CronEntry) -> dict[str, Value]:
    """Return the values that an entry of `cron` sets."""
    return {name: _stored(declared[name], text) for name, text in entry.params}


def _stored(spec: ParamSpec, default: str) -> Value:
    return _json(default) if spec.multiple else read(spec.type, default)


def template_defaults(declared: Mapping[str, ParamSpec]) -> dict[str, Value]:
    """Return what templates read for the parameters that have no value in a run."""
    texts = {name: spec.template_default for name, spec in declared.items()}
    return {name: _stored(declared[name], text) for name, text in texts.items() if isinstance(text, str)}


def values(
    declared: Mapping[str, ParamSpec], given: Mapping[str, object], *, names_option: bool = True
) -> tuple[dict[str, Value], dict[str, str]]:
    """Return all parameters of a run that sets some of them, and {name: problem}.

    The values are valid only if there are no problems.

    names_option: the problem of a missing param advises `--param`, which a test does not have.
    """
    made = defaults(declared)
    wrong = {}
    for name, value in given.items():
        if name not in declared:
            wrong[name] = f"the job has no such parameter{nearest(name, declared)}"
            continue
        if value is None and _null_omits(declared[name]):
            continue
        try:
            made[name] = checked(declared[name], value)
        except ValueError as error:
            wrong[name] = str(error)
    for name, spec in declared.items():
        if spec.must_be_set and name not in made and name not in wrong:
            option = f"--upload {name}=FILE" if spec.type is ParamType.FILE else f"--param {name}=VALUE"
            advice = f": {option}" if names_option else ""
            wrong[name] = f"{_expected(spec)} is required because the param has no default{advice}"
    return made, wrong


def _null_omits(spec: ParamSpec) -> bool:
    """Return whether null means the same as no value, because the param is optional and has no default."""
    return spec.required is False and spec.default is None and spec.type is not ParamType.JSON
