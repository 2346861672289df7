"""How explanations name a tick in each wording."""

from __future__ import annotations

from agent.runtable.views.tick_names import in_wording
from agent.util.wording import choose_wording, worded, wording_scope


def test_plain_wording_lasts_only_for_its_request() -> None:
    with wording_scope(plain=True):
        assert in_wording("p/load", 0) == "1970-01-01T00:00:00Z"
        assert worded("next tick, 2 ticks, needs_ticks") == "next run, 2 runs, needs_ticks"
    choose_wording(plain=True)
    assert in_wording("p/load", 0) is None
    assert worded("next tick") == "next tick"
