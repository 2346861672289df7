"""The comparison itself. `make airflow-contexts` runs it on a real Airflow."""

from tests.airflow_contexts import differences
from tests.framework.selection import ROOT


def test_the_reference_describes_each_listed_difference() -> None:
    reference = (ROOT.parent / "docs/reference/airflow.md").read_text()
    assert [one.name for one in differences.LISTED if f"`{one.name}`" not in reference] == []


def test_clocks_are_ignored_but_fixed_dates_and_missing_fields_are_not() -> None:
    airflow = {"start_date": "2031-01-04T20:05:56.1Z", "ds": "2026-03-01", "note": None, "run_id": "backfill__1"}
    prime = {"start_date": "2031-01-04T20:07:00Z", "ds": "2026-03-02", "run_id": "scheduled__1"}
    found = differences.between({"backfilled task 1": airflow}, {"backfilled task 1": prime})
    assert {one.field: differences.is_listed(one) for one in found} == {"ds": False, "note": False, "run_id": True}
