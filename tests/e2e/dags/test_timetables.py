"""DAGs with irregular timetables. The expected dates are those that Airflow's scheduler gives the same file."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.e2e.dags import systems
from tests.e2e.dags.dag_project import VERSIONS, DagProject, long

pytestmark = [pytest.mark.timeout(1800), pytest.mark.system]
DATES = {  # the logical date, the data interval, and the end of the interval before
    "workdays": [
        "03-26T23 03-26T23 03-27T23",
        "03-29T22 03-29T22 03-30T22 03-27T23",
        "03-30T22 03-30T22 03-31T22 03-30T22",
    ],
    "matches": ["03-03T23 03-03T23 03-03T23", "05-01T22 05-01T22 05-01T22 03-03T23"],
    "months": ["01-31T23 01-31T23 02-28T23", "02-28T23 02-28T23 03-28T23 02-28T23"],
    "fifths": ["02-05T01 02-05T01 03-05T01"],  # the run before it has no tasks in Airflow
}


@pytest.mark.parametrize("version", [*(pytest.param(one, marks=long) for one in VERSIONS[:-1]), VERSIONS[-1]])
def test_runs_have_the_dates_of_their_timetable(tmp_path: Path, version: str) -> None:
    project = DagProject(tmp_path, None, version, ["timetables.py"])
    with systems.with_agent(project):
        assert "2026-04-01T06:30:00Z" in project.prime("job", "apply")
        for name, dates in DATES.items():
            last = project.runs(name, len(dates))[-1]
            assert project.marked(name) == dates, project.logs(last["id"])
        project.result(project.start("workdays", "2026-03-30T10:00:00Z"))  # a Monday gets the data of Friday
        assert project.marked("workdays")[-1].startswith("03-30T10 03-26T23 03-27T23")
        project.prime("problems", "--check")
