import pytest
from msgspec.structs import replace

from tests.runtable.announcing import announcement


@pytest.mark.parametrize(("kind", "event"), [("failed", "problem"), ("uncovered", "stale"), ("doubtful", "doubtful")])
def test_the_kind_of_a_problem_decides_its_event(kind, event):
    assert replace(announcement("key").facts, kind=kind).event == event
