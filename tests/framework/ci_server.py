"""The scripts of the CI files that `prime init` writes, as GitHub's and GitLab's runners execute them."""

from __future__ import annotations

import os
import subprocess
from collections.abc import Mapping
from pathlib import Path
from string import Template
from typing import Any, Final

import yaml

FILES: Final = {"github": ".github/workflows/prime.yaml", "gitlab": ".gitlab-ci.yml"}
COMMIT: Final = {"GITHUB_SHA": "1a", "CI_COMMIT_SHA": "1a", "token": ""}
_REPOSITORY: Final = r"""
gh() { echo 1a; }
git() { printf '1a\trefs/heads/main\n'; }
"""  # what the servers report of the main branch
Script = tuple[str, dict[str, str]]


def scripts_of(file: Path, job: str, variables: Mapping[str, str]) -> list[Script]:
    """Return the scripts of a job, each with its variables. The first installs prime. variables: of the server."""
    ci: dict[str, Any] = yaml.safe_load(file.read_text())
    variables = {**COMMIT, **variables}
    if "jobs" not in ci:
        own = {name: Template(text).substitute(variables) for name, text in ci["variables"].items()} | {**variables}
        parts = (ci[job].get("before_script", ci["default"]["before_script"]), ci[job]["script"])
        return [("\n".join(lines), own) for lines in parts if lines]

    def given(step: Mapping[str, Any]) -> dict[str, str]:
        named = {key: variables[text.strip("${ }").partition(".")[2]] for key, text in step.get("env", {}).items()}
        return ci["env"] | {name: value for name, value in variables.items() if name.startswith("GITHUB_")} | named

    return [(step["run"], given(step)) for step in ci["jobs"][job]["steps"] if "run" in step]


def run_scripts(scripts: list[Script], root: Path, machine: Mapping[str, str]) -> int:
    """Run scripts in a project up to the first that fails, and return its exit code. A plan goes to `plan.md`."""
    passed = root.with_name(f"{root.name}.env")
    passed.write_text("")
    files = {"GITHUB_STEP_SUMMARY": os.fspath(root / "plan.md"), "GITHUB_ENV": os.fspath(passed)}
    for text, own in scripts:
        earlier = dict(line.split("=", 1) for line in passed.read_text().splitlines())
        if code := subprocess.call(
            ["bash", "-ec", _REPOSITORY + text], cwd=root, env={**machine, **files, **earlier, **own}
        ):
            return code
    return 0
