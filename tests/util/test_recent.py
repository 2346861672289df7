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


def test_p12_it_never_holds_more_than_its_weight() -> None:
    recent = Recent[int, int](10)
    for number in range(200):
        weight = number * 7 % 12 + 1  # some values alone are too heavy
        recent.put(number % 13, weight, weight)
        assert sum(recent.get(key) or 0 for key in range(13)) <= 10
        assert recent.get(number % 13) == (weight if weight <= 10 else None)
