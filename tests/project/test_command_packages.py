"""Which files are uploaded for a shell command's `requirements`, and which cannot be."""

from __future__ import annotations

import json
import tomllib

import pytest

from agent.client.errors import Refused
from agent.jobspec.file_archive import Unpacker
from agent.project.folder import entries_of, load_folder
from agent.project.requests import archives_of
from tests.cli.terminal import prime
from tests.plugins.attempts import wheel, write

PYPROJECT = '[project]\nname = "etl"\nversion = "1"\ndependencies = ["tiny"]\n'
LOCAL_SOURCE = '[tool.uv.sources]\ntiny = {path = "../libs/tiny"}\n'


def pipfile_lock(version):
    return json.dumps({"_meta": {"sources": []}, "default": {"tiny": {"version": f"=={version}"}}})


def project(root, paths, files):
    """Write a project whose job has one step for each of these requirements files, and return the job."""
    steps = {
        f"step{number}": {"task": "shell", "config": {"SCRIPT": "true"}, "requirements": path}
        for number, path in enumerate(paths)
    }
    job = {"version": 3, "name": "load", "owner": "me", "steps": steps}
    write(root, {"prime.yaml": "project: shop\n", "jobs/load/job.yaml": json.dumps(job), **files})
    return next(load_folder(root).jobs())


def uploaded(job):
    """Return the content of each archive, by the paths below its folder."""
    return [
        {path.removeprefix(f"{entry}/"): data for path, data in Unpacker.of(archive.data).files(bool)}
        for entry, archive in archives_of(job).items()
    ]


@pytest.mark.parametrize(
    ("path", "needed"),
    [
        ("requirements.txt", {"requirements.txt": "tiny\n", "uv.toml": "", ".python-version": "3.12\n"}),
        ("requirements.lock", {"requirements.lock": "tiny==1.0\n"}),
        ("pylock.toml", {"pylock.toml": 'lock-version = "1.0"\n'}),
        ("a/b.txt", {"a/b.txt": "-r ../base.txt\n", "base.txt": "wheels/tiny-1.0-py3-none-any.whl\n", **wheel()}),
        ("uv.lock", {"pyproject.toml": PYPROJECT, "uv.lock": ""}),
        (
            "etl/pyproject.toml",
            {"etl/pyproject.toml": PYPROJECT + LOCAL_SOURCE, "etl/uv.lock": "", "libs/tiny/pyproject.toml": ""},
        ),
    ],
)
def test_exactly_the_files_that_the_installation_reads_are_uploaded(tmp_path, path, needed):
    job = project(tmp_path, [path], {**needed, "other.txt": "", "etl/load.py": ""})
    assert [files.keys() for files in uploaded(job)] == [needed.keys()]
    assert not job.file.parsed.job.files
    watched = set(job.packer.paths(job.file.path, entries_of(job.file)))
    assert {tmp_path / name for name in needed} <= watched


@pytest.mark.parametrize(
    ("lock", "version"), [({}, {"version": "9999"}), ({"uv.lock": ""}, {"dynamic": ["version", "readme"]})]
)
def test_the_uploaded_manifest_needs_neither_a_build_nor_one_release_of_uv(tmp_path, lock, version):
    text = PYPROJECT.replace('version = "1"', 'dynamic = [\n  "version",  # from Git\n  "readme",\n]')
    text += '[tool.ruff]\nrequired-version = "1"\n[tool.uv]\nrequired-version = "==0.1"\npackage = false\n'
    (files,) = uploaded(project(tmp_path, ["pyproject.toml"], {"pyproject.toml": text, **lock}))
    assert tomllib.loads(files["pyproject.toml"].decode()) == {
        "project": {"name": "etl", "dependencies": ["tiny"], **version},
        "tool": {"ruff": {"required-version": "1"}, "uv": {"package": False}},
    }


def test_each_lock_file_has_its_own_pins(tmp_path):
    files = {"a/Pipfile.lock": pipfile_lock("1.0"), "b/Pipfile.lock": pipfile_lock("2.0")}
    job = project(tmp_path, [*files, "a/Pipfile.lock"], files)
    assert uploaded(job) == [{"prime-pins.txt": b"tiny==1.0\n"}, {"prime-pins.txt": b"tiny==2.0\n"}]


def test_a_missing_file_is_watched_so_that_creating_it_is_noticed(tmp_path):
    job = project(tmp_path, ["requirements.txt"], {"requirements.txt": "-r base.txt\n"})
    assert tmp_path / "base.txt" in set(job.packer.paths(job.file.path, entries_of(job.file)))


@pytest.mark.parametrize(
    ("path", "files", "reason"),
    [
        ("requirements.txt", {}, "does not exist"),
        ("etl", {"etl/requirements.txt": ""}, "is a folder"),
        ("Pipfile", {"Pipfile": ""}, "Pipfile.lock"),
        ("environment.yml", {"environment.yml": ""}, "cannot install"),
        ("r.txt", {"r.txt": "-r missing.txt\n"}, "missing.txt"),
        ("r.txt", {"r.txt": "./missing\n"}, "missing"),
        ("r.txt", {"r.txt": "tiny\n".encode("utf-16")}, "UTF-8"),
        ("r.txt", {"r.txt": "tiny\n", ".primeignore": "*.txt\n"}, ".primeignore"),
        ("r.txt", {"r.txt": "--index-url https://ci:Zk29fjw0qLm@pypi.shop.io/simple\n"}, "password"),
        ("uv.lock", {"uv.lock": ""}, "pyproject.toml"),
        ("pyproject.toml", {"pyproject.toml": "[tool.black]\n"}, "[project]"),
        ("pyproject.toml", {"pyproject.toml": PYPROJECT, "poetry.lock": ""}, "name poetry.lock"),
        ("pyproject.toml", {"pyproject.toml": '[project]\ndynamic = ["dependencies"]\n'}, "dynamic"),
        (
            "pyproject.toml",
            {"pyproject.toml": '[project]\ndynamic = ["version", "optional-dependencies"]\n'},
            "uv lock",
        ),
        ("pyproject.toml", {"pyproject.toml": "project = 1\n[tool.uv.workspace]\n"}, "[project]"),
        (
            "etl/pyproject.toml",
            {"etl/pyproject.toml": PYPROJECT, "pyproject.toml": '[tool.uv.workspace]\nmembers = ["etl"]\n'},
            "workspace",
        ),
    ],
)
def test_validate_and_apply_reject_requirements_that_a_task_could_not_install(tmp_path, path, files, reason):
    job = project(tmp_path, [path], files)
    with pytest.raises(Refused) as refused:
        archives_of(job)
    (problem,) = refused.value.problems
    assert problem["key"] == "steps.step0.requirements"
    assert reason in problem["message"]
    validated = prime("job", "validate", folder=tmp_path)
    assert validated.code == 1
    assert problem["message"] in validated.out + validated.err
