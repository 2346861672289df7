"""The cache that forgets what was not used for the longest time."""

from __future__ import annotations

from agent.util.recent import Recent


def test_a_dropped_value_frees_its_room() -> None:
    recent = Recent[str, int](3)
    recent.put("old", 1)
    recent.put("heavy", 2, weight=2)
    recent.drop("heavy")
    recent.drop("unknown")
    recent.put("new", 3, weight=2)
    assert [recent.get(key) for key in ("old", "heavy", "new")] == [1, None, 3]
    recent.put("newest", 4)
    assert [recent.get(key) for key in ("old", "new", "newest")] == [None, 3, 4]
