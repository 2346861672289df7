"""Local tasks use the account that a developer's shell has chosen, unless they choose their own."""

from pathlib import Path

import pytest

from executors.local.cloud_identity import CLOUDS, IDENTITY, chosen, notes
from tests.e2e.value_jobs import Project

SHELL = {"AWS_PROFILE": "sandbox", "AWS_SESSION_TOKEN": "hidden", "AZURE_CLIENT_ID": "me"}
JOBS = """
def tell():
    with open("@ROOT@/told", "a") as file:
        print(*map(os.getenv, ["AWS_PROFILE", "AWS_SESSION_TOKEN", "AZURE_CLIENT_ID"]), file=file)


@prime.job(**KEYS)
def plain():
    tell()


@prime.job(task={"config": KEYS["task"]["config"] | {"AWS_ACCESS_KEY_ID": "own"}})
def keyed():
    tell()
"""


def test_paths_become_absolute_and_no_key_is_passed_on_or_shown():
    name = "GOOGLE_APPLICATION_CREDENTIALS"
    assert chosen({name: "key.json"}, {"GOOGLE_CLOUD_PROJECT": "own"}) == {name: str(Path.cwd() / "key.json")}
    assert chosen({name: '{"private_key": ""}'}, {}) == {}
    passed, withheld = notes(SHELL, {})
    assert ("AWS_PROFILE" in passed, "AWS_SESSION_TOKEN" in withheld, "hidden" in withheld) == (True, True, False)


def test_the_manual_lists_every_variable():
    text = (Path(__file__).parents[2] / "docs/reference/executors.md").read_text()
    assert [name for one in CLOUDS for name in (*one.names, *one.paths, *one.scopes) if f"`{name}`" not in text] == []


@pytest.mark.system
@pytest.mark.e2e
def test_a_job_with_its_own_key_gets_nothing_for_that_cloud(tmp_path, monkeypatch):
    for variable in SHELL.items():
        monkeypatch.setenv(*variable)
    project = Project(tmp_path, JOBS)
    try:
        project.start("--task-environment", IDENTITY)
        project("job", "apply")
        for job in ("plain", "keyed"):
            assert ("AWS_PROFILE" in project("job", "exec", job)) == (job == "plain")
            project("job", "run", job, "--wait")
    finally:
        project.agent.leave()
    assert (tmp_path / "told").read_text().splitlines() == ["sandbox None me"] * 2 + ["None None me"] * 2
