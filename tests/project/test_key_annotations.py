"""A `partition` argument receives its key as the type of its annotation, or its job is rejected."""

import enum
import uuid
from collections.abc import Hashable, Sequence
from typing import Annotated, Any, Literal, NewType

import pytest

from prime._arguments import sources_of


class Region(enum.StrEnum):
    EU = "eu"


def source(hint):
    def load(partition):
        return partition

    load.__annotations__["partition"] = hint
    return sources_of(load, {"partition": {"partition": True}}, {}, ())["partition"]["partition"]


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
        NewType("Name", str),
        "Absent",
    ],
)
def test_a_string_fits_these_annotations(hint):
    assert source(hint) is True


@pytest.mark.parametrize("hint", [int, "int", int | None, uuid.UUID, Region, Annotated[int, 1], NewType("Number", int)])
def test_these_annotations_convert_the_key(hint):
    assert source(hint) == "annotated"


@pytest.mark.parametrize("hint", [Literal[7], list[str], float])
def test_other_annotations_are_rejected(hint):
    with pytest.raises(ValueError, match="cannot be converted"):
        source(hint)


def test_a_local_type_counts_beside_a_name_that_only_type_checkers_know():
    class Shop(enum.Enum):
        NORTH = "north"

    def load(partition: Shop, client: list[Absent] | None = None):  # noqa: F821
        return partition

    assert sources_of(load, {"partition": {"partition": True}}, {}, ())["partition"] == {"partition": "annotated"}
