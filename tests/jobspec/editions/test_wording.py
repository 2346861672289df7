"""Which jobs hide ticks and windows."""

from __future__ import annotations

import pytest

from agent.jobspec.files.job import dump_job, parse_job
from agent.jobspec.plain_wording import hides_ticks
from tests.jobspec.editions.jobs import parsed, shell

STEPS = {"task": None, "steps": {"load": {"task": "shell", "config": {"SCRIPT": "true"}}}}


@pytest.mark.parametrize(
    ("edition", "keys", "hides"),
    [
        (2027, {}, True),
        (2027, STEPS, True),
        (2027, {"task": shell("true", window={"size": "1d"})}, False),
        (None, {}, False),
    ],
)
def test_a_hidden_window_is_omitted_from_a_dump_that_still_describes_the_job(edition, keys, hides):
    job = parsed(edition, **keys).job
    assert hides_ticks(job) == hides
    assert ("window" not in dump_job(job)) == hides
    assert parse_job(dump_job(job), "job.yaml").job == job


@pytest.mark.parametrize("has_steps", [False, True])
def test_a_time_zone_alone_is_not_a_window(has_steps):
    window = {"location": "Europe/Berlin"}
    keys = STEPS | {"window": window} if has_steps else {"task": shell("true", window=window)}
    job = parsed(2027, **keys).job
    assert hides_ticks(job)
    assert parse_job(dump_job(job), "job.yaml").job == job
