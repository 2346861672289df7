"""The previous release's jobs keep their hashes, commands, environments and warnings (`job_records.py`)."""

from __future__ import annotations

import pytest

from tests.releases.job_records import describe_jobs, read_record

pytestmark = pytest.mark.system  # it imports the Python jobs of several projects


@pytest.fixture(scope="module")
def described(tmp_path_factory):
    return describe_jobs(tmp_path_factory.mktemp("records"))


@pytest.mark.parametrize("part", ["hashes", "instances", "problems"])
def test_unchanged_jobs_match_their_record(described, part):
    recorded = {name: job[part] for name, job in read_record().items()}
    assert {name: job[part] for name, job in described.items()} == recorded
