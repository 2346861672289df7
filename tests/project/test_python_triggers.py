"""The Python values that a function's `trigger` can contain."""

from __future__ import annotations

import pytest

from agent.project.folder import load_folder
from tests.project.trees import write

pytestmark = pytest.mark.system

JOBS = """
from pathlib import Path
import prime

@prime.job(trigger={"files": {"pattern": Path("/inbox"), "every": 5, "settle": 0.5}})
def with_values(event): ...

@prime.job(trigger={"files": {"pattern": "/inbox", "every": "5s", "settle": "0.5s"}})
def with_strings(event): ...
"""


def test_a_pattern_can_be_a_path_and_a_duration_a_number_of_seconds(tmp_path):
    write(tmp_path, {"prime.yaml": "project: shop", "jobs/jobs.py": JOBS})
    first, second = (job.file.parsed.job.trigger for job in load_folder(tmp_path).jobs())
    assert first == second
