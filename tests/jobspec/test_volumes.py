"""The `volumes` key: which entries a job can have, and which instances mount them."""

from __future__ import annotations

import json
from typing import Any

import pytest

from agent.jobspec.bundle import Bundle, used_plugins
from agent.jobspec.checks.dry_run import try_bundle
from agent.jobspec.files.job import ParsedJob, dump_job, parse_job
from agent.jobspec.files.volumes import VOLUMES_MAX
from agent.jobspec.template_lookups import Masked
from agent.jobspec.volumes import volume_names, volumes_of
from agent.util.docker_volumes import Volume
from tests.jobspec.specs import AT


def parsed(volumes: list[str], **task: Any) -> ParsedJob:
    task = {"name": "container", "config": {"IMAGE": "etl"}, **task}
    return parse_job(json.dumps({"version": 3, "name": "job", "owner": "me", "task": task, "volumes": volumes}), "f")


def test_only_docker_containers_mount_them() -> None:
    job = parsed(["models:/mnt//models/:ro", "archive:/database"]).job
    expected = [Volume("models", "/mnt/models", read_only=True), Volume("archive", "/database", read_only=False)]
    assert volumes_of(job, "docker") == expected
    assert (volume_names(job, ["process"]), volume_names(job, ["process", "docker"])) == ([], ["archive", "models"])
    assert parse_job(dump_job(job), "f").job == job


@pytest.mark.parametrize(
    "volumes",
    [
        ["/mnt/archive:/archive"],
        ["./data:/input"],
        ["archive/2026:/archive"],
        ["archive"],
        ["archive:archive"],
        ["archive:/archive:z"],
        *([f"archive:{path}"] for path in ("/", "/data", "//data/in", "/x/../prime", "/airflow", "/airflow/xcom/a")),
        ["archive:/mnt", "models:/mnt/models"],
        [f"archive:/mnt/{number}" for number in range(VOLUMES_MAX + 1)],
    ],
)
def test_host_paths_subfolders_and_overlapping_paths_are_errors(volumes: list[str]) -> None:
    read = parsed(volumes)
    assert (read.job, [problem.key for problem in read.problems]) == (None, ["volumes"])


@pytest.mark.parametrize(("executor", "keys"), [("docker", []), ("kubernetes", ["volumes"])])
def test_pods_cannot_mount_them(executor: str, keys: list[str]) -> None:
    job = parsed(["archive:/archive"], executor=executor).job
    bundle = Bundle(job=job, project="p", namespace="n", plugins=used_plugins(job, {}))
    trial = try_bundle(bundle, at=AT, secrets=Masked(), assets={}, executor=None)
    assert [problem.key for problem in trial.problems] == keys
