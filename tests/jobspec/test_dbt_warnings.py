"""The config INCREMENTAL, and the warnings for jobs whose incremental models prime cannot follow."""

from __future__ import annotations

import dataclasses
import json
from datetime import timedelta

import msgspec
import pytest
from msgspec.structs import replace

from agent.jobspec.bundle import Bundle
from agent.jobspec.checks.job_checks import check_job
from agent.jobspec.checks.review import review
from agent.jobspec.errors import Severity
from agent.jobspec.jobspec import JobSpec
from agent.jobspec.render.resources import job_resources
from agent.jobspec.tables import dbt_models
from agent.jobspec.tables.dbt_models import Graph, Model
from agent.plugins import shipped
from prime._dbt_contract import LISTING
from tests.jobspec.specs import AT, job

EVENTS = Model("model.shop.events", "main.events", "01", instance="dbt", kind="microbatch")


def dbt_job(needs: str, config: dict[str, str]) -> JobSpec:
    task = {"name": "dbt", "config": {"MODELS": "true", **config}, "window": {"size": "1d"}}
    keys = {"schedule": {"start_date": "2026-01-01", "interval": "0 3 * * *"}, "behavior": {"needs_ticks": needs}}
    return job(json.dumps({"version": 3, "name": "models", "owner": "me", "task": task, **keys}))


@pytest.mark.parametrize(
    ("needs", "config", "warned"),
    [
        ("latest", {}, []),
        ("latest", {"INCREMENTAL": "repair"}, []),
        ("latest", {"INCREMENTAL": "repiar"}, ["INCREMENTAL"]),
        ("latest", {"INCREMENTAL": "repair", "MODELS": "false"}, ["INCREMENTAL"]),
        ("all", {"INCREMENTAL": "refresh"}, ["INCREMENTAL", "ARGS"]),
        ("all", {"INCREMENTAL": "true", "ARGS": "build --event-time-start {{ .DSTART }}"}, []),
        ("all", {"DBT_EVENT_TIME_START": "{{ .DSTART }}"}, []),
    ],
)
def test_the_apply_warns_of_what_has_no_effect(needs: str, config: dict[str, str], warned: list[str]) -> None:
    bundle = Bundle(job=dbt_job(needs, config), project="shop", namespace="n", plugins={})
    found = job_resources(bundle, [], AT, {}, {LISTING: dbt_models.encode(Graph((EVENTS,)))})
    assert [problem.key.removeprefix("task.config.") for problem in found.problems] == warned


def test_a_job_is_rejected_if_its_backfills_would_build_todays_batches() -> None:
    spec = dbt_job("all", {})
    bundle = Bundle(job=spec, project="shop", namespace="n", plugins={})
    found = job_resources(bundle, [], AT, {}, {LISTING: dbt_models.encode(Graph((EVENTS,)))})
    [problem] = review(spec, found.problems)
    assert (problem.severity, problem.check) == (Severity.ERROR, "lost_ticks")
    assert "--event-time-start {{ .DSTART }}" in problem.hint


def test_event_times_can_come_from_env() -> None:
    spec = dataclasses.replace(dbt_job("all", {}), env={"DBT_EVENT_TIME_START": "{{ .DSTART }}"})
    bundle = Bundle(job=spec, project="shop", namespace="n", plugins={})
    assert not job_resources(bundle, [], AT, {}, {LISTING: dbt_models.encode(Graph((EVENTS,)))}).problems


@pytest.mark.parametrize(
    ("config", "dbt2", "mode"),
    [
        ({}, False, "repair"),
        ({}, True, "show"),
        ({"INCREMENTAL": "true"}, False, "repair"),
        ({"INCREMENTAL": "show"}, False, "show"),
        ({"INCREMENTAL": "refresh"}, False, "refresh"),
    ],
)
def test_the_mode_is_repair_wherever_dbt_supports_it(config: dict[str, str], dbt2: bool, mode: str) -> None:
    graph = Graph((msgspec.structs.replace(EVENTS, dbt2=dbt2),))
    assert dbt_models.mode_of_job(dbt_job("latest", config), graph) == mode


@pytest.mark.parametrize(
    ("written", "looks_back", "is_warned"),
    [("", None, False), ("3d", timedelta(days=3), False), ("three days", None, True), ("40000d", None, True)],
)
def test_a_period_for_late_rows_counts_or_gets_a_warning(written, looks_back, is_warned) -> None:
    model = replace(EVENTS, kind="incremental", late_rows_period=written)
    bundle = Bundle(job=dbt_job("latest", {}), project="shop", namespace="n", plugins={})
    found = job_resources(bundle, [], AT, {}, {LISTING: dbt_models.encode(Graph((model,)))})
    assert model.looks_back == looks_back
    assert [problem.key for problem in found.problems] == ["task.config.MODELS"] * is_warned


@pytest.mark.parametrize(
    ("kind", "full_refresh", "keeps_query"),
    [
        ("materialized_view", None, True),
        ("dynamic_table", False, True),
        ("dynamic_table", True, False),
        ("", None, False),
    ],
)
def test_a_materialized_view_keeps_its_query_unless_each_build_refreshes_it(kind, full_refresh, keeps_query) -> None:
    assert replace(EVENTS, kind=kind, full_refresh=full_refresh).is_materialized == keeps_query


def test_the_apply_warns_if_the_listing_has_found_dbt_2_and_the_task_needs_dbt_1() -> None:
    bundle = Bundle(job=dbt_job("latest", {"INCREMENTAL": "repair"}), project="shop", namespace="n", plugins={})
    found = job_resources(bundle, [], AT, {}, {LISTING: dbt_models.encode(Graph((replace(EVENTS, dbt2=True),)))})
    assert [problem.key for problem in found.problems] == ["task.config.INCREMENTAL"]


@pytest.mark.parametrize(
    ("config", "is_rejected"),
    [
        ({"PACKAGES": "dbt==2.0.0rc196"}, True),
        ({"PACKAGES": "pandas 'dbt-core >= 2.0'"}, True),
        ({"PACKAGES": "dbt<3,>=2"}, True),
        ({"PACKAGES": "dbt_oss"}, True),
        ({"PACKAGES": "dbt"}, False),
        ({"PACKAGES": "dbt-core>=1.8,<2 dbt-postgres==2.0.0 my-dbt==2.1"}, False),
        ({"PACKAGES": "dbt==2.0.9", "INSTALL": "false"}, False),
    ],
)
def test_the_settings_of_dbt_1_are_rejected_only_if_the_packages_pin_dbt_2(
    config: dict[str, str], is_rejected: bool
) -> None:
    spec = dbt_job("latest", {"INCREMENTAL": "refresh", "REPLACE_BATCHES": "true", **config})
    keys = [problem.key for problem in check_job(spec, shipped(), "job.yaml") if problem.severity is Severity.ERROR]
    assert keys == ["task.config.INCREMENTAL", "task.config.REPLACE_BATCHES"] * is_rejected


@pytest.mark.parametrize(
    ("task", "behavior", "limit"),
    [
        ("dbt", {"needs_ticks": "latest"}, 1),
        ("dbt", {"needs_ticks": "latest", "max_active_runs": 3}, 3),
        ("dbt", {"needs_ticks": "latest", "overlap": "allow"}, None),
        ("dbt", {"needs_ticks": "all"}, None),
        ("sql", {"needs_ticks": "latest"}, None),
    ],
)
def test_runs_that_build_the_same_models_take_turns(task: str, behavior: dict[str, object], limit: int | None) -> None:
    parsed = job(
        json.dumps({"version": 3, "name": "models", "owner": "me", "task": {"name": task}, "behavior": behavior})
    )
    assert parsed.behavior.max_active_runs == limit
