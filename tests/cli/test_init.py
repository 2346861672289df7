"""A new project folder is right from the start."""

from __future__ import annotations

import subprocess
from pathlib import Path
from typing import Any

import pytest
import yaml

from tests.cli.terminal import prime


@pytest.mark.e2e
def test_a_new_project_is_valid_and_its_tests_pass(tmp_path: Path) -> None:
    assert prime("init", "my shop", folder=tmp_path).code == 0
    folder = tmp_path / "my shop"
    validated = prime("job", "validate", "-o", "json", folder=folder)
    assert (validated.code, validated.json()) == (0, {"jobs": 1, "tests": 2, "errors": [], "warnings": []})
    tested = prime("test", "-o", "json", folder=folder)
    assert (tested.code, tested.json()["passed"]) == (0, 2), tested.json()


@pytest.mark.e2e
@pytest.mark.parametrize(
    ("ci", "file", "steps"),
    [
        (
            "github",
            ".github/workflows/prime.yaml",
            lambda ci: [step.get("run") for step in ci["jobs"]["test"]["steps"]],
        ),
        ("gitlab", ".gitlab-ci.yml", lambda ci: ci["test"]["script"]),
    ],
)
def test_the_steps_of_the_ci_file_pass(ci: str, file: str, steps: Any, tmp_path: Path) -> None:
    assert prime("init", "--ci", ci, folder=tmp_path).code == 0
    commands = [step for step in steps(yaml.safe_load((tmp_path / file).read_text())) if step]
    install, *own = commands
    refused = subprocess.run(["sh", "-c", install], capture_output=True, text=True, check=False, env={})
    assert "PRIME_PACKAGE" in refused.stderr
    assert len(own) == 2
    for command in own:
        assert prime(*command.split()[1:], folder=tmp_path).code == 0, command


def test_the_first_job_stops_at_its_first_error(tmp_path: Path) -> None:
    assert prime("init", "--ci", "none", folder=tmp_path).code == 0
    script = yaml.safe_load((tmp_path / "jobs/hello/job.yaml").read_text())["task"]["config"]["SCRIPT"]
    (tmp_path / "out").mkdir()
    failing = script.replace('echo "hello', 'false "hello')
    assert subprocess.run(["/bin/sh", "-c", failing], env={"JOB_DIR": str(tmp_path)}, check=False).returncode == 1
    assert not list((tmp_path / "out").iterdir())


def test_a_ci_file_is_made_only_where_servers_read_it(tmp_path: Path) -> None:
    (tmp_path / ".git").mkdir()
    assert "no CI file" in prime("init", "below", folder=tmp_path).err
    assert not (tmp_path / "below" / ".github").exists()
    assert prime("init", "--ci", "none", folder=tmp_path).code == 0
    assert not (tmp_path / ".github").exists()


def test_existing_files_stay(tmp_path: Path) -> None:
    (tmp_path / "optimus.yaml").write_text("mine")
    assert prime("init", folder=tmp_path).code == 2
    assert [path.name for path in tmp_path.iterdir()] == ["optimus.yaml"]
