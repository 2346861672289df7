"""Pages on how prime is used do what they show, on three agents."""

from __future__ import annotations

import pytest

from tests.e2e.documents.conftest import Agents
from tests.e2e.documents.reader import Shell, document, follow

pytestmark = [pytest.mark.timeout(600)]
PAGES = [
    "docs/from-optimus.md",
    "docs/jobs.md",
    "docs/tasks.md",
    "docs/notifications.md",
    "docs/cli.md",
    "docs/dependencies.md",
    "docs/schedules.md",
    "docs/testing.md",
    "docs/teams.md",
]


@pytest.mark.parametrize("page", PAGES)
def test_a_page_does_what_it_shows(page: str, shell: Shell) -> None:
    follow(document(page), shell)


def test_a_program_starts_a_run(agents: Agents, shell: Shell) -> None:
    follow(document("docs/reference/api.md").replace("localhost:9100", agents.address), shell)


def test_a_failure_is_found_repaired_and_dismissed(empty: Shell) -> None:
    follow(document("docs/failed.md"), empty)


def test_past_days_are_backfilled(empty: Shell) -> None:
    follow(document("docs/backfill.md"), empty)


def test_steps_run_and_are_tested(empty: Shell) -> None:
    follow(document("docs/steps.md"), empty)


def test_a_plugin_is_written_and_used(empty: Shell) -> None:
    follow(document("docs/plugins.md"), empty)


def test_a_python_script_runs_with_shared_code(empty: Shell) -> None:
    follow(document("docs/python-scripts.md"), empty)


def test_python_functions_run_as_jobs(empty: Shell) -> None:
    follow(document("docs/python.md"), empty)


def test_a_query_loads_and_a_check_rolls_it_back(empty: Shell) -> None:
    follow(document("docs/sql.md"), empty)


def test_a_project_is_taken_over_from_airflow(empty: Shell) -> None:
    follow(document("docs/from-airflow.md"), empty)
