"""The import of a jobs file stores the bytecode of installed packages, so that the next one compiles nothing."""

from __future__ import annotations

import shutil
from pathlib import Path

import pytest

from agent.project import jobs_files
from agent.project.jobs_files import Importer
from agent.project.sent_files import Packer
from tests.plugins.attempts import wheel, write

JOBS = """\
# /// script
# dependencies = ["tiny"]
# [tool.uv]
# no-index = true
# find-links = ["{wheels}"]
# ///
import prime, tiny, own
"""


def test_packages_get_bytecode_and_the_project_gets_none(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PRIME_PYTHON_CACHE", str(tmp_path / "cache"))
    monkeypatch.delenv("PYTHONPYCACHEPREFIX", raising=False)
    root, text = tmp_path / "project", JOBS.format(wheels=tmp_path / "wheels")
    write(tmp_path, {**wheel(), "project/jobs.py": text, "project/own.py": ""})
    assert Importer(root, Packer(root)).load("jobs.py", text, [], lambda _job: ()).problems == []
    assert len(list(tmp_path.glob("cache/*/environments/*/lib/*/site-packages/__pycache__/tiny.*.pyc"))) == 1
    assert list(root.rglob("__pycache__")) == []


def test_an_import_succeeds_while_another_process_compiles_prime(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    home, root, text = tmp_path / "home", tmp_path / "project", "import prime\n@prime.job\ndef load(): pass\n"
    shutil.copytree(jobs_files._HOME / "prime", home / "prime", ignore=shutil.ignore_patterns("__pycache__"))
    (home / "prime/__pycache__").mkdir()
    # Like a temporary file that was just renamed, a dangling link is listed but cannot be opened.
    (home / "prime/__pycache__/_task.cpython-311.pyc.139936535818992").symlink_to("renamed")
    monkeypatch.setattr(jobs_files, "_HOME", home)
    monkeypatch.setenv("PRIME_PYTHON_CACHE", str(tmp_path / "cache"))
    write(root, {"jobs.py": text})
    imported = Importer(root, Packer(root)).load("jobs.py", text, [], lambda _job: ())
    assert (imported.problems, [job.path for job in imported.jobs]) == ([], ["jobs.py#load"])
