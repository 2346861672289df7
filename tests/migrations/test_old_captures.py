"""A capture of format 1 is read like one whose DAGs have only their last success."""

import pytest

from agent.project.airflow.capture.content import read_capture
from tests.project.captures import captured

END, DUE = "2026-03-04T00:00:00+00:00", "2026-03-04T02:00:00+00:00"


@pytest.mark.parametrize(
    ("last_success", "due"),
    [
        ({"data_interval_end": END}, END),
        ({"data_interval_end": END, "run_after": DUE}, DUE),
        ({"data_interval_end": None, "run_after": None}, None),
        (None, None),
    ],
    ids=["Airflow 2", "Airflow 3", "no times", "no success"],
)
def test_the_last_success_becomes_the_only_result(last_success, due):
    old = captured(dags={"orders": {"paused": True, "last_success": last_success}}).replace("format 2\n", "format 1\n")
    new = captured(dags={"orders": {"paused": True, "results": [f"success {due} {due} {due}"] if due else []}})
    assert read_capture(old.encode()) == read_capture(new.encode())
