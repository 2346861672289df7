"""A script that depends on a `.env` file, which is never uploaded, is rejected without the file's values."""

from __future__ import annotations

import json

import pytest

from agent.project.checks.offline_checks import validate
from agent.project.folder import load_folder
from tests.project.trees import write

PROJECT = "project: {name: shop}\nnamespaces: [{name: main, job: {path: jobs}}]\n"
SOURCING = 'test -f .env && . ./.env\necho "${ZONE:-test}"\n'


@pytest.mark.parametrize(
    ("dotenv", "script", "keys", "is_warned"),
    [
        pytest.param(".env", SOURCING, {}, True, id="in the project"),
        pytest.param("scripts/.env", SOURCING, {}, True, id="beside the script"),
        pytest.param(".env", SOURCING, {"env": {"ZONE": "live"}}, False, id="in env"),
        pytest.param(".env", SOURCING, {"secrets": ["ZONE"]}, False, id="a secret"),
        pytest.param(".env", SOURCING, {"allow": ["unsent_dotenv"]}, False, id="allowed"),
        pytest.param(".env", 'echo "${ZONE:-test}"\n', {}, False, id="never loaded"),
        pytest.param("other/.env", SOURCING, {}, False, id="in another folder"),
    ],
)
def test_variables_that_only_a_dotenv_file_sets_are_named(tmp_path, dotenv, script, keys, is_warned):
    task = {"name": "shell", "config": {"SCRIPT": "sh scripts/export.sh"}}
    job = {"version": 3, "name": "export", "owner": "me", "files": ["scripts"], "workdir": "shared", "task": task}
    files = {dotenv: "\ufeffexport ZONE=hidden\r\nUNUSED=1\r\n", "scripts/export.sh": script}
    write(tmp_path, {"optimus.yaml": PROJECT, "jobs/export/job.yaml": json.dumps(job | keys), **files})
    problems = validate(load_folder(tmp_path)).problems
    assert [problem.check for problem in problems] == ["unsent_dotenv"] * is_warned
    assert [word for word in ("ZONE", "UNUSED", "hidden") if word in str(problems)] == ["ZONE"] * is_warned
