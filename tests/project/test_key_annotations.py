"""The warning about a `partition` argument whose annotation does not fit its key, which is always a string."""

import enum
import uuid
from collections.abc import Hashable, Sequence
from typing import Annotated, Any, Literal, NewType

import pytest

from prime._arguments import key_warning


class Region(enum.StrEnum):
    EU = "eu"


def annotated(hint):
    def load(partition):
        return partition

    load.__annotations__["partition"] = hint
    return load


@pytest.mark.parametrize(
    "hint",
    [
        str,
        "str",
        str | None,
        int | str,
        Any,
        object,
        Hashable,
        Sequence[str],
        Literal["eu"],
        Annotated[str, 1],
        "Absent",
    ],
)
def test_a_string_fits_these_annotations(hint):
    assert not key_warning(annotated(hint))


@pytest.mark.parametrize("hint", [int, "int", int | None, uuid.UUID, Region, Literal[7], Annotated[int, 1], list[str]])
def test_other_types_get_a_warning(hint):
    assert key_warning(annotated(hint))


def test_a_new_type_is_judged_by_its_base_and_no_annotation_is_fine():
    assert not key_warning(annotated(NewType("Name", str)))
    assert key_warning(annotated(NewType("Number", int)))
    assert not key_warning(lambda partition: partition)
