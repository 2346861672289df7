"""The keywords of a function that become keys of `behavior`. No agent is needed."""

from __future__ import annotations

from pathlib import Path

import pytest
from msgspec import UNSET

from agent.project.folder import load_folder
from tests.cli.functions import folder
from tests.plugins.attempts import write

__all__ = ["folder"]


@pytest.mark.parametrize(("value", "expected"), [("False", False), ("True", UNSET)])
def test_the_keyword_joins_the_other_keys_of_behavior(folder: Path, value: str, expected: object) -> None:
    keys = f"check_rows={value}, retries=2, behavior={{'max_active_runs': 3}}"
    write(folder, {"jobs/jobs.py": f"import prime\n@prime.job({keys})\ndef load(): ...\n"})
    (load,) = load_folder(folder).jobs(folder / "jobs")
    assert not load.file.parsed.problems
    behavior = load.file.parsed.job.behavior
    assert (behavior.check_rows, behavior.retry.count, behavior.max_active_runs) == (expected, 2, 3)


def test_a_value_that_is_no_boolean_is_refused(folder: Path) -> None:
    write(folder, {"jobs/jobs.py": "import prime\n@prime.job(check_rows=100)\ndef load(): ...\n"})
    (load,) = load_folder(folder).jobs(folder / "jobs")
    (problem,) = load.file.parsed.problems
    assert "check_rows" in str(problem)


def test_a_function_can_expect_the_gaps_of_its_schedule(folder: Path) -> None:
    keys = 'cron="0 2 * * MON-FRI", start="2026-01-01", window="1d", expect_gaps=True'
    write(folder, {"jobs/jobs.py": f"import prime\n@prime.job({keys})\ndef load(): ...\n"})
    (load,) = load_folder(folder).jobs(folder / "jobs")
    assert not load.file.parsed.problems
    assert load.file.parsed.job.behavior.expect_gaps is True


def test_a_key_of_behavior_without_a_keyword_is_refused_with_its_place(folder: Path) -> None:
    write(folder, {"jobs/jobs.py": "import prime\n@prime.job(needs_ticks='all')\ndef load(): ...\n"})
    (load,) = load_folder(folder).jobs(folder / "jobs")
    (problem,) = load.file.parsed.problems
    assert "behavior.needs_ticks" in str(problem)
