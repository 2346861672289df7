"""The changes of several steps to one key of a state."""

import pytest

from agent.jobspec.state_merge import merged


@pytest.mark.parametrize(
    ("loaded", "steps", "saved", "conflicts"),
    [
        ({"a": 1, "b": 1}, [{"a": 2, "b": 1}, {"a": 1, "b": 3}], {"a": 2, "b": 3}, []),
        (None, [{"a": 1}, {"b": 2}, {"c": 3}], {"a": 1, "b": 2, "c": 3}, []),
        ({}, [{"eu": {"a": 1}}, {"eu": {"b": 2}}], {"eu": {"a": 1, "b": 2}}, []),
        ({"a": 1, "b": 1, "c": 1}, [{"b": 1, "c": 1}, {"a": 1, "c": 1}], {"c": 1}, []),
        ({"a": 1}, [{"a": 1, "b": 1}, {"a": True}], {"a": True, "b": 1}, []),
        ({"a": 1}, [{"a": 2, "b": 1}, {"a": 3}, {"a": 4}], {"a": 4, "b": 1}, ["key.a"]),
        ({"a": 1}, [{"a": 2}, {}], {}, ["key.a"]),
        ([], [[1], [2]], [2], ["key"]),
        (0, [1, 0], 0, ["key"]),
        (0, [0, 1, 1], 1, []),
    ],
)
def test_objects_are_merged_and_a_lost_change_is_named(loaded, steps, saved, conflicts):
    found = merged({"key": loaded}, [{"key": value} for value in steps])
    assert repr(found.changes["key"]) == repr(saved)
    assert found.conflicts == conflicts
