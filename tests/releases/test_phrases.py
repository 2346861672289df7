"""The values of causes and risks, on which released problem IDs, alert keys and scripts depend."""

from pathlib import Path

from agent.days.problems.survey.causes import Cause
from agent.days.risk_kinds import RiskKind
from agent.runtable.views.explain_gates import GateEnd
from agent.service.auth.reach import Hidden
from agent.service.jobs.notes.followed_jobs import Stop


def values():
    return [f"{phrase}: {phrase.value}" for enum in (Cause, RiskKind, GateEnd, Hidden, Stop) for phrase in enum]


def test_no_released_value_was_edited():
    released = Path(__file__).with_name("phrases.txt").read_text().splitlines()
    assert set(released) - set(values()) == set()
