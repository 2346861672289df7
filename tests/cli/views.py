"""Responses of an agent for stand-ins: a test gives the fields that matter to it, and the others are empty."""

from __future__ import annotations

from typing import Any

import msgspec
from msgspec import inspect as types

_EMPTY = {types.StrType: str, types.BoolType: bool, types.IntType: int, types.FloatType: float, types.DictType: dict}


def view(kind: type[msgspec.Struct], fields: dict[str, Any]) -> Any:
    """Return a JSON object with every field of a view, at all levels."""
    return _completed(types.type_info(kind), fields)


def _completed(kind: types.Type, value: Any) -> Any:
    if isinstance(kind, types.Metadata):
        return _completed(kind.type, value)
    if isinstance(kind, types.UnionType):
        return _completed(kind.types[0], value)
    if isinstance(kind, types.CollectionType) and isinstance(value, list):
        return [_completed(kind.item_type, one) for one in value]
    if isinstance(kind, types.StructType) and isinstance(value, dict):
        return {
            field.encode_name: _completed(field.type, value.get(field.encode_name, _empty(field)))
            for field in kind.fields
        }
    return value


def _empty(field: types.Field) -> Any:
    if field.default not in (msgspec.NODEFAULT, msgspec.UNSET):
        return msgspec.to_builtins(field.default)
    kind = field.type.type if isinstance(field.type, types.Metadata) else field.type
    if isinstance(kind, types.CollectionType):
        return []
    return _EMPTY.get(type(kind), type(None))()
