"""What each field of a job, and of every type within it, means for code versions, repairs and watchers.

`tests/jobspec/test_key_roles.py` fails if a field is not declared with `key`, or does not behave as declared.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import MISSING, Field, field, fields
from enum import Enum, auto
from functools import cache
from typing import Any, NamedTuple


class Edit(Enum):
    """What editing a field does. On a hook, it applies only if the hook runs before the task."""

    CODE = auto()  # the job gets a new code version, and a repair reruns the steps that the field affects
    WORK = auto()  # a repair reruns those steps, but the code version stays the same
    NONE = auto()  # neither
    NESTED = auto()  # it contains other types of a job, such as steps, whose own fields decide


class Role(NamedTuple):
    """The declaration of a field. `watcher` says whether the job's watcher gets its value."""

    edit: Edit
    watcher: bool | None


def key(
    default: object = MISSING,
    *,
    edit: Edit,
    watcher: bool | None = None,
    factory: Callable[[], object] | None = None,
    compare: bool = True,
    always_dumped: bool = False,
) -> Any:
    """Declare a dataclass field and its role. In a type that `watchers.py` passes to `for_watcher`, set `watcher`.

    always_dumped: a job is written out with this field even if it has its default.
    """
    metadata: dict[object, object] = {Role: Role(edit, watcher), "always": always_dumped}
    if factory is not None:
        return field(default_factory=factory, compare=compare, metadata=metadata)
    return field(default=default, compare=compare, metadata=metadata)


def declared_role(spec_field: Field[Any]) -> Role:
    """Return the role that `key` gave a field."""
    role: Role = spec_field.metadata[Role]
    return role


@cache
def field_names(spec_type: type, *edits: Edit) -> tuple[str, ...]:
    """Return the names of a type's fields that have one of these effects when edited."""
    return tuple(spec_field.name for spec_field in fields(spec_type) if declared_role(spec_field).edit in edits)


def for_watcher(spec: Any) -> dict[str, Any]:
    """Return the values that a watcher gets of its job, or of a part of it, by field."""
    return {one.name: getattr(spec, one.name) for one in fields(spec) if declared_role(one).watcher}


def defaults_of(spec_type: type, edit: Edit) -> Mapping[str, Any]:
    """Return the default values of a type's fields that have this effect when edited."""
    return {
        spec_field.name: spec_field.default if spec_field.default_factory is MISSING else spec_field.default_factory()
        for spec_field in fields(spec_type)
        if declared_role(spec_field).edit is edit
    }
