"""Which jobs run one at a time by default."""

import json

import pytest

from agent.jobspec.files.job import parse_job
from prime._contract import DAG_ROLE

CRON = {"cron": "@hourly", "start": "2026-01-01"}
DAG = {"run": None, "steps": {"load": {"task": "airflow", "config": {DAG_ROLE: "task load"}}}}


def parsed(keys):
    written = {key: value for key, value in ({"run": "true"} | keys).items() if value is not None}
    return parse_job(json.dumps({"version": 3, "name": "copy", "owner": "me", **written}), "job.yaml")


@pytest.mark.parametrize(
    ("keys", "overlap", "limit"),
    [
        (CRON, "latest", None),
        ({"after": "load"}, "latest", None),
        (CRON | {"window": "1h", "behavior": {"needs_ticks": "latest"}}, "latest", None),
        (CRON | {"behavior": {"overlap": "latest", "max_active_runs": 1}}, "latest", 1),
        (CRON | {"behavior": {"overlap": "allow"}}, "allow", None),
        (CRON | {"behavior": {"max_active_runs": 2}}, None, 2),
        (CRON | {"trigger": {"success": ["load"]}}, None, 1),
        (CRON | {"task": {"window": {"size": "1h"}}}, None, None),
        (CRON | {"task": {"window": {"preset": "yesterday"}}}, None, None),
        (CRON | {"behavior": {"catch_up": True}}, None, None),
        (CRON | DAG | {"behavior": {"needs_ticks": "latest"}}, None, None),
        ({}, None, None),
    ],
)
def test_a_scheduled_job_that_needs_only_its_latest_tick_does_not_overlap_itself(keys, overlap, limit):
    behavior = parsed(keys).job.behavior
    assert (behavior.overlap, behavior.max_active_runs) == (overlap, limit)


@pytest.mark.parametrize(
    ("keys", "behavior"), [({}, {}), (CRON | {"window": "1h"}, {}), (CRON, {"max_active_runs": 2})]
)
def test_latest_is_rejected_where_a_later_tick_cannot_replace_an_earlier_one(keys, behavior):
    found = parsed(keys | {"behavior": behavior | {"overlap": "latest"}})
    assert (found.job, [problem.key for problem in found.problems]) == (None, ["behavior.overlap"])


def test_a_job_cannot_choose_to_run_before_the_data_of_its_window():
    found = parsed(CRON | {"window": "1h", "behavior": {"wait_for_window": False}})
    assert (found.job, [problem.key for problem in found.problems]) == (None, ["behavior.wait_for_window"])
