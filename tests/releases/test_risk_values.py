"""The values of `risk` in a JSON repair plan. They read like messages, but released scripts match them.

`tests/api/routes/test_repair_all.py` checks the values for cancelled, dismissed and older ticks through the API.
"""

import pytest

from agent.days.problems.census.open_kinds import ONLY_NAMED
from agent.days.risk_kinds import RiskKind
from agent.runtable.rows.tick_rows import TickState


@pytest.mark.parametrize(
    ("state", "risk"),
    [
        (TickState.OVERLAP_CANCELLED, "a later run has cancelled it (behavior.overlap), perhaps halfway"),
        (TickState.RESTORED, "it may have run before the cluster was restored"),
        (TickState.LATE, "its job forbids a late start (behavior.start_within)"),
        (TickState.STARTED_LATE, "its job forbids a late start (behavior.start_within)"),
        (TickState.FAILED_ELSEWHERE, "another scheduler ran it, and may run it again"),
        (TickState.LOST, "its run was lost, and may have finished or may still be at work"),
    ],
)
def test_a_tick_that_must_be_named_keeps_its_released_risk(state, risk):
    assert ONLY_NAMED[state].value == risk


@pytest.mark.parametrize("risk", ["a task that appends doubles its rows", "a refresh loses rows"])
def test_a_risk_with_a_description_keeps_its_released_value(risk):
    assert RiskKind(risk).text != risk
