"""A stored job keeps its steps after a teardown, adds no batches to its models, and may read one end of a batch."""

from dataclasses import replace

import pytest

from agent.jobspec.tables.dbt_models import Graph, mode_of_job
from agent.migrations.old_defaults import changes_of, spelled_out
from agent.migrations.old_repairs import with_old_repairs
from prime._contract import CALL, VALUES, call_text
from prime._dbt_contract import LISTING
from tests.migrations.jobs import SQL, stored

DAILY = {"schedule": {"interval": "@daily", "start_date": "2026-01-01"}}


def changed(bundle):
    return {change.name for change in changes_of(bundle)}


@pytest.mark.parametrize(("keys", "discards"), [({}, False), ({"discards_steps": True}, True)])
def test_a_teardown_discards_steps_only_if_it_says_so(keys, discards):
    bundle = stored(SQL | {"hooks": [{**SQL["task"], "instance": "clean", "hooktype": "teardown", **keys}]})
    assert with_old_repairs(bundle.job).hooks[0].discards_steps is discards
    assert ("teardown_discards_steps" in changed(bundle)) == (not keys)


@pytest.mark.parametrize(
    ("config", "old", "new"),
    [
        ({}, "show", "repair"),
        ({"INCREMENTAL": "true"}, "show", "repair"),
        ({"INCREMENTAL": "refresh"}, "refresh", "refresh"),
    ],
)
def test_a_dbt_job_keeps_its_mode_until_it_is_applied(config, old, new):
    keys = DAILY | {
        "task": {"name": "dbt", "config": {"MODELS": "true", **config}},
        "behavior": {"needs_ticks": "latest"},
    }
    bundle = replace(stored(keys), assets={LISTING: "0" * 64})
    assert mode_of_job(with_old_repairs(bundle.job), Graph()) == old
    assert mode_of_job(with_old_repairs(stored(keys, lacking=()).job), Graph()) == new
    assert ("incremental_repairs" in changed(bundle)) == (old != new)
    assert spelled_out(bundle).job.task.config == bundle.job.task.config


def test_a_batched_function_may_read_one_end_of_its_window():
    task = {"name": "python", "config": {CALL: call_text("jobs:load", "", ()), VALUES: "{}"}}
    keys = DAILY | {"task": task | {"window": {"size": "1d"}}}
    assert "batch_window" in spelled_out(stored(keys, batch_size=7)).job.allow
    assert "half_read_batch_fails" not in changed(stored(keys))
