"""Which jobs hide ticks and windows."""

from __future__ import annotations

import pytest

from agent.jobspec.files.job import dump_job, parse_job
from agent.jobspec.plain_wording import hides_ticks
from tests.jobspec.json_jobs import DAG_STEPS, parsed, shell

STEPS = {"task": None, "steps": {"load": {"task": "shell", "config": {"SCRIPT": "true"}}}}


@pytest.mark.parametrize(
    ("keys", "hides"),
    [
        ({}, True),
        (STEPS, True),
        ({"task": shell("true", window={"size": "1d"})}, False),
        ({"task": None, "steps": DAG_STEPS, "window": {"size": "0h", "truncate_to": "None"}}, False),
    ],
)
def test_a_hidden_window_is_omitted_from_a_dump_that_still_describes_the_job(keys, hides):
    job = parsed(**keys).job
    assert hides_ticks(job) == hides
    assert ("window" not in dump_job(job)) == hides
    assert parse_job(dump_job(job), "job.yaml").job == job


@pytest.mark.parametrize("has_steps", [False, True])
def test_a_time_zone_alone_is_not_a_window(has_steps):
    window = {"location": "Europe/Berlin"}
    keys = STEPS | {"window": window} if has_steps else {"task": shell("true", window=window)}
    job = parsed(**keys).job
    assert hides_ticks(job)
    assert parse_job(dump_job(job), "job.yaml").job == job
