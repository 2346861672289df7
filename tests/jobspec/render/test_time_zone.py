"""A job's time zone is its tasks' TZ."""

from datetime import UTC, datetime

import pytest

from agent.jobspec.bundle import Bundle, used_plugins
from agent.jobspec.files.job import parse_job
from agent.jobspec.render.launch import attempt_environment
from agent.plugins import shipped
from prime._contract import DAG_ROLE

HEAD = "name: load\nowner: me\n"


@pytest.mark.parametrize(
    ("keys", "config", "zone"),
    [
        ("run: x\ntimezone: Asia/Tokyo", {}, "Asia/Tokyo"),
        ("run: x\ntimezone: UTC", {}, "UTC"),
        ("run: x\nafter: other\ntimezone: CET", {}, "CET"),
        ("run: x\nschedule: {after: other, location: Asia/Tokyo}\ntask: {window: {location: CET}}", {}, "CET"),
        ("task: {name: python}\ntimezone: CET", {}, "CET"),
        ("task: {name: container}\ntimezone: CET", {}, "CET"),
        ("run: x\ntimezone: CET", {"TZ": "Asia/Tokyo"}, "Asia/Tokyo"),
        ("run: x", {}, None),
        ("run: x\nversion: 2", {}, None),
        ("task: {name: sql}\ntimezone: CET", {}, None),
        (f"steps: {{one: {{task: airflow, config: {{{DAG_ROLE}: task one}}}}}}\ntimezone: CET", {}, None),
    ],
)
def test_only_shell_container_and_python_tasks_get_the_zone(keys, config, zone):
    job = parse_job(HEAD + keys, "job.yaml", [("this.yaml", "version: 3")]).job
    bundle = Bundle(job=job, project="p", namespace="n", plugins=used_plugins(job, shipped()))
    name = "one" if job.steps else job.task.name
    assert attempt_environment(bundle, name, datetime(2026, 1, 1, tzinfo=UTC), name, config).get("TZ") == zone
