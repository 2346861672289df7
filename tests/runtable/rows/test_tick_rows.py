"""Ranges, compared with a state for each millisecond."""

from __future__ import annotations

from itertools import pairwise

from hypothesis import given
from hypothesis import strategies as st

from agent.runtable.rows.tick_rows import Ranges, Span, TickState

END = 14
STATES = st.sampled_from([TickState.NONE, TickState.SUCCESS, TickState.FAILED])
BOUNDS = st.lists(st.integers(-1, END - 2), min_size=2, max_size=2, unique=True).map(sorted)


def spelled(spans: list[Span]) -> dict[int, TickState]:
    return {at: state for after, through, state in spans for at in range(after + 1, through + 1)}


def test_ranges_cover_the_end_of_a_span_and_not_its_start() -> None:
    ranges = Ranges().put(Span(2, 4, TickState.FAILED))
    assert [at for at in range(END) if ranges.covers(at)] == [3, 4]


@given(st.lists(st.tuples(BOUNDS, STATES), max_size=12), BOUNDS)
def test_ranges_have_the_last_state_of_each_time_in_the_fewest_rows(
    writes: list[tuple[list[int], TickState]], asked: list[int]
) -> None:
    ranges, model = Ranges(), dict.fromkeys(range(END), TickState.NONE)
    for (after, through), state in writes:
        ranges = ranges.put(Span(after, through, state))
        model.update(dict.fromkeys(range(after + 1, through + 1), state))
        assert {at: ranges.at(at) for at in range(END)} == model
        assert all(one is not other for one, other in pairwise((*ranges.states, TickState.NONE)))
        assert all(one < other for one, other in pairwise((-1, *ranges.ends)))
    after, through = asked
    assert spelled(list(ranges.within(after, through))) == {at: model[at] for at in range(after + 1, through + 1)}
    back = spelled(list(ranges.back_from(through)))
    assert {**dict.fromkeys(range(through + 1), TickState.NONE), **back} == {at: model[at] for at in range(through + 1)}
