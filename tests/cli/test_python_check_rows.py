"""The keyword `check_rows` of a function. No agent is needed."""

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
