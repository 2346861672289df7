"""Which workspace members and path dependencies a job gets."""

import sys

import pytest

from agent.project.children import INTERPRETER
from agent.project.folder import load_folder
from agent.project.jobs_files import Importer
from agent.project.sent_files import Packer
from tests.cli.functions import folder  # noqa: F401
from tests.cli.terminal import prime
from tests.plugins.attempts import wheel, write
from tests.project.monorepos import WORKSPACE, library, manifest

# ruff: noqa: F811  the fixture

MEMBER = "{workspace = true}"
FILES = {
    "pyproject.toml": manifest("shop", common=MEMBER) + WORKSPACE,
    **library("packages/common", "from rates import RATE", rates='{path = "../../libs/rates"}'),
    **library("packages/unused"),
    **library("libs/rates", "RATE = 7"),
}
USED = {"packages/common", "libs/rates"}
JOB = "import prime\n@prime.job({})\ndef tax(): pass\n"


@pytest.fixture(autouse=True)
def _offline(monkeypatch):
    monkeypatch.setenv("UV_OFFLINE", "1")


def load(folder, text):
    write(folder, {"jobs.py": text})
    return Importer(folder, Packer(folder)).load("jobs.py", text, ["jobs"], lambda job: job.files)


@pytest.mark.parametrize(
    ("keys", "more", "expected"),
    [
        ("", {}, USED),
        ("", {"uv.lock": ""}, {*USED, "uv.lock", "packages/unused/pyproject.toml"}),
        ("files=['packages']", {}, {"packages", "libs/rates"}),
        ("files=['libs/rates/src']", {}, USED),
        (
            "files=['libs/rates/src', 'libs/rates/pyproject.toml']",
            {},
            {"packages/common", "libs/rates/src", "libs/rates/pyproject.toml"},
        ),
        ("task={'config': {'INSTALL': 'false'}}", {}, set()),
        ("", {"pyproject.toml": manifest("shop", tiny="{index = 'a'}") + WORKSPACE}, set()),
        ("", {"pyproject.toml": manifest("shop", tiny="3")}, set()),
        (
            "",
            {"pyproject.toml": '[project]\ndependencies = ["rates @ file:///${PROJECT_ROOT}/libs/rates"]'},
            {"libs/rates"},
        ),
    ],
)
def test_a_job_gets_the_local_packages_that_it_needs_and_does_not_list(folder, monkeypatch, keys, more, expected):
    monkeypatch.setenv(INTERPRETER, sys.executable)
    write(folder, FILES | more)
    found = load(folder, JOB.format(keys))
    assert (found.problems, found.warnings) == ([], [])
    assert sorted(found.jobs[0].files) == sorted({"jobs.py", "pyproject.toml", *expected})


@pytest.mark.system
def test_the_import_sees_each_edit_of_a_local_package(folder):
    text = "from common import RATE\n" + JOB.format("description=str(RATE)")
    write(folder, FILES | {"jobs/jobs.py": text})
    for rate in ("7", "19"):
        write(folder, {"libs/rates/src/rates/__init__.py": f"RATE = {rate}"})
        project = load_folder(folder)
        project.keep_imports(())
        assert [job.file.parsed.job.description for job in project.jobs()] == [rate], project.problems


@pytest.mark.system
def test_a_script_block_can_have_a_path_dependency(folder):
    write(folder, FILES)
    block = '# /// script\n# dependencies = ["rates"]\n# tool.uv.sources.rates = {path = "libs/rates"}\n# ///\n'
    found = load(folder, f"{block}import rates\n{JOB.format('')}")
    assert (found.problems, [job.files for job in found.jobs]) == ([], [("jobs.py", "libs/rates")])


@pytest.mark.system
def test_a_path_outside_the_project_is_reported_and_a_wheel_replaces_it(folder, monkeypatch):
    write(folder.parent, library("tiny"))
    write(folder, {"pyproject.toml": manifest("shop", tiny='{path = "../tiny"}')})
    assert ["../tiny: the path is outside" in one.message for one in load(folder, JOB.format("")).problems] == [True]
    with monkeypatch.context() as patch:
        patch.setenv(INTERPRETER, sys.executable)
        found = load(folder, JOB.format(""))
    assert (found.problems, ["../tiny" in one.message for one in found.warnings]) == ([], [True])

    (path,) = built = wheel()
    write(folder, {**built, "pyproject.toml": manifest("shop", tiny=f'{{path = "{path}"}}')})
    found = load(folder, "import tiny\n" + JOB.format(""))
    assert (found.problems, found.warnings, path in found.jobs[0].files) == ([], [], True)


@pytest.mark.parametrize(
    ("inherited", "keys", "is_uploaded"),
    [
        ('# task: {config: {INSTALL: "false"}}', "", True),
        ('task: {config: {INSTALL: "false"}}', "", False),
        ('task: {config: {INSTALL: "false"}}', "task={'config': {'INSTALL': 'true'}}", True),
    ],
)
def test_the_merged_config_decides_whether_local_packages_are_uploaded(
    folder, monkeypatch, inherited, keys, is_uploaded
):
    monkeypatch.setenv(INTERPRETER, sys.executable)
    write(folder, FILES | {"jobs/jobs.py": JOB.format(keys), "jobs/this.yaml": f"owner: me\n{inherited}\n"})
    (job,) = load_folder(folder).jobs()
    assert ("libs/rates" in job.file.parsed.job.files) == is_uploaded


@pytest.mark.parametrize(("member", "is_warned"), [("packages/*", True), ("others/*", False)])
def test_an_ignored_parent_workspace_is_warned_of(tmp_path, monkeypatch, member, is_warned):
    monkeypatch.setenv(INTERPRETER, sys.executable)
    workspace = f'[tool.uv.workspace]\nmembers = ["{member}"]'
    write(
        tmp_path, {"pyproject.toml": workspace, "packages/shop/pyproject.toml": manifest("shop", tiny="{index = 'a'}")}
    )
    found = load(tmp_path / "packages/shop", JOB.format(""))
    assert ["uv workspace" in warning.message for warning in found.warnings] == [True] * is_warned


def test_a_project_still_applies_if_its_jobs_inherit_part_of_a_local_package(folder, monkeypatch):
    monkeypatch.setenv(INTERPRETER, sys.executable)
    write(folder, FILES | {"jobs/jobs.py": JOB.format(""), "jobs/this.yaml": "files: [libs/rates/src]"})
    done = prime("job", "validate", folder=folder)
    assert done.code == 0, done.err
