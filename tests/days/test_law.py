"""Each shape with each incident. CI has a sample, and `make days` has all."""

from functools import partial

import pytest

from agent.jobspec import reads
from agent.lineage import builds
from tests.days.incidents import INCIDENTS, applies, story
from tests.days.oracle import SHAPES
from tests.days.project import Project
from tests.framework.effort import effort

pytestmark = pytest.mark.system


BY_NAME = {incident.__name__: incident for incident in INCIDENTS}
CASES = [(shape, name) for shape, jobs in SHAPES.items() for name, one in BY_NAME.items() if applies(one, jobs)]
SAMPLE = [
    ("plain", "load_fails"),
    ("plain", "load_fails_in_the_backfill"),
    ("values", "load_gets_late_rows"),
    ("two builds", "load_ends_during_a_build"),
    ("daily between builds", "load_is_revised"),
    ("build and load", "load_is_retried"),
    ("weekly", "build_fails"),
    ("due later", "load_gets_late_rows"),
    ("list", "build_is_revised"),
    ("dag", "outage"),
]


@pytest.mark.parametrize(("shape", "incident"), effort(short=SAMPLE, long=CASES))
def test_without_problems_the_data_equals_a_build_from_scratch_p13(shape, incident):
    Project(SHAPES[shape]).play(partial(story, BY_NAME[incident]))


@pytest.mark.parametrize(
    ("patch", "shape", "incident"),
    [
        ((reads, "_until_ms", lambda _reader, _link, tick_ms: tick_ms), "due later", "none"),
        ((reads.Reader, "reads_all_earlier", False), "plain", "load_gets_late_rows"),
        ((reads.Reader, "behind_builds", {}), "plain", "load_fails_in_the_backfill"),
        ((builds, "_last_start", lambda _record, index: index), "plain", "load_ends_during_a_build"),
    ],
    ids=["rule 2", "rule 3", "rule 4", "rule 5"],
)
def test_a_case_fails_without_each_rule(monkeypatch, patch, shape, incident):
    monkeypatch.setattr(*patch)
    with pytest.raises(AssertionError, match=r"no problem at|complete until|without its day|left after the repair"):
        Project(SHAPES[shape]).play(partial(story, BY_NAME[incident]))
