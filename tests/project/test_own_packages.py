"""A jobs file is warned if it would install one of prime's own packages from PyPI."""

import sys

import pytest

from agent.project.children import INTERPRETER
from agent.project.jobs_files import Importer
from agent.project.sent_files import Packer


@pytest.mark.parametrize(
    ("dependency", "more", "is_warned"),
    [
        ("prime-client", "", True),
        ("Prime_Engine[mcp]>=0.27", "", True),
        ("prime-client @ https://files.example.com/prime_client-1-py3-none-any.whl", "", False),
        ("prime-client", '[tool.uv.sources]\nprime-client = {path = "vendor"}', False),
        ("prime-clients", "", False),
    ],
)
def test_only_a_dependency_without_a_source_is_warned_of(tmp_path, monkeypatch, dependency, more, is_warned):
    monkeypatch.setenv(INTERPRETER, sys.executable)  # nothing is installed
    (tmp_path / "pyproject.toml").write_text(f'[project]\nname = "a"\ndependencies = ["{dependency}"]\n{more}')
    (tmp_path / "vendor").mkdir()
    (tmp_path / "vendor/setup.py").touch()
    text = "import prime\n\n@prime.job()\ndef load(): ...\n"
    (tmp_path / "jobs.py").write_text(text)
    found = Importer(tmp_path, Packer(tmp_path)).load("jobs.py", text, [""], lambda _job: ())
    assert (found.problems, len(found.jobs)) == ([], 1)
    assert ["PyPI" in warning.message for warning in found.warnings] == [True] * is_warned
