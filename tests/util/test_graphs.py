"""Graph traversal."""

from itertools import islice

from agent.util.graphs import breadth_first


def test_each_node_is_visited_once_and_nearest_first():
    edges = {"a": "cd", "b": "d", "c": "e", "d": "e", "e": "a", "f": "a"}
    assert "".join(breadth_first("bab", edges.get)) == "badce"


def test_a_caller_can_stop_early():
    assert list(islice(breadth_first([0], lambda number: [number + 1]), 3)) == [0, 1, 2]
