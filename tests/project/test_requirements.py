"""The packages that functions get from `job.requirements`, or from an inherited REQUIREMENTS."""

import json
import sys

import pytest
from packaging.requirements import Requirement

from agent.jobspec.package_assets import CONSTRAINTS_ASSET, PINS_ASSET
from agent.project.children import INTERPRETER, ChildFailed
from agent.project.folder import load_folder
from agent.project.lock_files import pipenv_assets, poetry_assets
from tests.cli.functions import folder  # noqa: F401
from tests.plugins.attempts import wheel, write

# ruff: noqa: F811  the fixture

JOB = "import prime\n@prime.job({})\ndef tax(): pass\n"
PYPI = [{"name": "pypi", "url": "https://pypi.org/simple"}]
WINDOWS = "sys_platform == 'win32'"
POETRY_2 = f"""
package = [
  {{name = "click", version = "8.1.7", optional = false, groups = ["main", "dev"]}},
  {{name = "colorama", version = "0.4.6", optional = false, groups = ["main"], markers = {{main = "{WINDOWS}"}}}},
  {{name = "pytest", version = "8.0.0", optional = false, groups = ["dev"], source = {{type = "git"}}}},
  {{name = "boto3", version = "1.34.0", optional = true, groups = ["main"], markers = 'extra == "aws"'}},
]
"""
POETRY_1 = 'package = [{name = "click", version = "8.1.7"}, {name = "pytest", version = "8.0.0", category = "dev"}]'


def pipfile_lock(default, sources=PYPI):
    return json.dumps({"_meta": {"sources": sources}, "default": default, "develop": {"pytest": {"version": "==8"}}})


def project(folder, requirements, files):
    job = {"path": "jobs", "requirements": requirements} if requirements else {"path": "jobs"}
    settings = {"project": {"name": "shop"}, "namespaces": [{"name": "etl", "job": job}]}
    write(folder, {"optimus.yaml": json.dumps(settings), "jobs/jobs.py": JOB.format(""), **files})
    found = load_folder(folder)
    return found, [job.file for job in found.jobs()]


@pytest.fixture(autouse=True)
def _offline(monkeypatch):
    monkeypatch.setenv("UV_OFFLINE", "1")


@pytest.fixture
def no_installs(monkeypatch):
    monkeypatch.setenv(INTERPRETER, sys.executable)


def test_a_lock_file_becomes_pins_with_markers_and_without_development_packages():
    pins = {PINS_ASSET: f"click==8.1.7\ncolorama==0.4.6 ; {WINDOWS}\n"}
    default = {"click": {"version": "==8.1.7"}, "colorama": {"version": "==0.4.6", "markers": WINDOWS}}
    assert pipenv_assets(pipfile_lock(default)) == pins
    assert poetry_assets(POETRY_2, "") == pins


@pytest.mark.parametrize(
    ("declared", "pythons"),
    [
        ('"^8"', ["3.10", "3.12"]),
        ('{version = "^8", python = "<3.11"}', ["3.10"]),
        ('{version = "^8", python = "^3.11"}', ["3.12"]),
        ('{version = "^8", python = "~3.10 || 3.9.*"}', ["3.10"]),
        ('[{version = "^7", python = ">=3.8,<3.10"}, {version = "^8", python = ">3.11.2"}]', ["3.12"]),
        ('{version = "^8", platform = "win32"}', []),
        ('{version = "^8", optional = true}', []),
    ],
)
def test_a_poetry_1_lock_file_constrains_the_direct_dependencies(declared, pythons):
    assets = poetry_assets(POETRY_1, f'[tool.poetry.dependencies]\npython = "^3.9"\nclick = {declared}')
    assert assets[CONSTRAINTS_ASSET] == "click==8.1.7\n"
    direct = [Requirement(line) for line in assets[PINS_ASSET].splitlines()[1:]]

    def is_installed(python):
        host = {"python_version": python, "python_full_version": f"{python}.1", "sys_platform": "linux"}
        return any(one.name == "click" and (not one.marker or one.marker.evaluate(host)) for one in direct)

    assert list(filter(is_installed, ["3.10", "3.12"])) == pythons


@pytest.mark.parametrize(
    "convert",
    [
        lambda: pipenv_assets(pipfile_lock({"a": {"git": "https://git.example.com/a"}})),
        lambda: pipenv_assets(pipfile_lock({"a": {"path": ".", "editable": True}})),
        lambda: pipenv_assets(pipfile_lock({"a": {"version": "==1"}}, [{"name": "a", "url": "https://example.com"}])),
        lambda: poetry_assets(POETRY_2.replace('groups = ["dev"]', 'groups = ["main"]'), ""),
        lambda: poetry_assets('package = [{name = "a", version = "1"}, {name = "a", version = "2"}]', ""),
    ],
    ids=["git", "path", "private index", "poetry source", "two versions"],
)
def test_what_cannot_be_converted_must_be_exported(convert):
    with pytest.raises(ChildFailed) as caught:
        convert()
    assert "requirements.txt" in caught.value.hint


@pytest.mark.parametrize(
    ("named", "files", "requirements", "sent"),
    [
        ("requirements.txt", {"pyproject.toml": '[project]\ndependencies = ["a"]'}, "requirements.txt", set()),
        ("./requirements.txt", {"jobs/jobs.py": "# /// script\n# ///\n" + JOB.format("")}, "prime-packages.py", None),
        ("requirements.txt", {"jobs/this.yaml": "task: {config: {REQUIREMENTS: own.txt}}"}, "own.txt", None),
        (
            "deps/prod.txt",
            {"deps/prod.txt": "-r base.txt\n-e ./libs/a  # ours", "deps/base.txt": "-rprod.txt", "libs/a/setup.py": ""},
            "deps/prod.txt",
            {"deps/base.txt", "libs/a"},
        ),
        ("Pipfile.lock", {"Pipfile.lock": pipfile_lock({})}, PINS_ASSET, None),
    ],
)
@pytest.mark.usefixtures("no_installs")
def test_a_function_gets_the_files_that_declare_its_packages(folder, named, files, requirements, sent):
    found, (job,) = project(folder, named, {"requirements.txt": "six", **files})
    assert (found.problems, job.parsed.job.task.config["REQUIREMENTS"]) == ([], requirements)
    assert {*job.parsed.job.files} == {"jobs/jobs.py", *(() if sent is None else (requirements, *sent))}
    assert (requirements in job.assets) == requirements.startswith("prime-")


@pytest.mark.parametrize(
    ("named", "files", "hint"),
    [
        ("missing.txt", {}, "optimus.yaml"),
        ("Pipfile", {}, "Pipfile.lock"),
        ("setup.py", {}, ".txt"),
        ("../a.txt", {}, ""),
        ("a.txt", {"a.txt": "-e ."}, "dependencies"),
        ("a.txt", {"a.txt": "prime==1"}, "agent"),
        ("pyproject.toml", {"pyproject.toml": "[tool.poetry]"}, "poetry.lock"),
        ("Pipfile.lock", {"Pipfile.lock": "<<<<<<< HEAD"}, "pipenv lock"),
        ("", {"poetry.lock": "", "jobs/jobs.py": "import prime, absent"}, "requirements: poetry.lock"),
        ("a.txt", {"a.txt": "", "jobs/jobs.py": "import prime, absent"}, "a.txt"),
    ],
)
@pytest.mark.usefixtures("no_installs")
def test_an_unusable_declaration_says_what_to_do(folder, named, files, hint):
    found, jobs = project(folder, named, files)
    assert (jobs, [hint in problem.hint for problem in found.problems]) == ([], [True])


@pytest.mark.system
@pytest.mark.parametrize("is_inherited", [False, True])
def test_the_import_has_the_packages_of_a_file_with_a_byte_order_mark(folder, is_inherited):
    (path,) = built = wheel()
    (folder / "requirements.txt").write_bytes(f"./{path}\r\n".encode("utf-8-sig"))
    files = {**built, "jobs/jobs.py": "import tiny\n" + JOB.format("")}
    if is_inherited:
        files["jobs/this.yaml"] = (
            f"files: [requirements.txt, {path}]\ntask: {{config: {{REQUIREMENTS: requirements.txt}}}}"
        )
    found, (job,) = project(folder, "" if is_inherited else "requirements.txt", files)
    assert (found.problems, {*job.parsed.job.files}) == ([], {"jobs/jobs.py", "requirements.txt", path})


@pytest.mark.system
def test_an_error_from_uv_keeps_its_lines(folder):
    found, _jobs = project(folder, "requirements.txt", {"requirements.txt": "six == == 1"})
    (problem,) = found.problems
    assert "six == == 1" in map(str.strip, problem.message.splitlines())


@pytest.mark.usefixtures("no_installs")
@pytest.mark.parametrize(
    ("line", "uploaded"),
    [
        ("wheels/tiny-1-py3-none-any.whl", ["wheels/tiny-1-py3-none-any.whl"]),
        ("--find-links wheels", ["wheels"]),
        ("-e libs/common", ["libs/common"]),
        ("common @ file:libs/common", ["libs/common"]),
        ("wheels", []),  # a package's name
        ("--find-links https://example.com/wheels", []),
    ],
)
def test_a_local_path_needs_no_leading_dot(folder, line, uploaded):
    files = {"wheels/tiny-1-py3-none-any.whl": "", "libs/common/setup.py": "", "requirements.txt": f"{line}\n"}
    found, (job,) = project(folder, "requirements.txt", files)
    assert (found.problems, {*job.parsed.job.files}) == ([], {"jobs/jobs.py", "requirements.txt", *uploaded})


@pytest.mark.usefixtures("no_installs")
@pytest.mark.parametrize("encoding", ["utf-16", "utf-16-le", "cp1252"])
def test_requirements_that_are_not_utf8_are_named(folder, encoding):
    (folder / "requirements.txt").write_bytes("# für März\r\nsix\r\n".encode(encoding))
    found, jobs = project(folder, "requirements.txt", {})
    assert (jobs, ["requirements.txt is not UTF-8" in one.message for one in found.problems]) == ([], [True])
