"""The advice that a Python task gets about the files that it leaves in its folder."""

from __future__ import annotations

import pytest

from prime._left_files import LeftFiles
from tests.project.trees import write


@pytest.mark.parametrize(
    ("variables", "advised"),
    [
        pytest.param({"JOB_DIR": "/var/lib/prime/attempts/1"}, {"`artifacts`"}, id="process"),
        pytest.param(
            {"JOB_DIR": "/attempts/1", "KUBERNETES_SERVICE_HOST": "api"}, {"`artifacts`"}, id="in an agent's pod"
        ),
        pytest.param({"JOB_DIR": "/data"}, {"`artifacts`", "$JOB_DIR/out", "volume"}, id="container"),
        pytest.param({"JOB_DIR": "/data", "KUBERNETES_SERVICE_HOST": "api"}, {"volume"}, id="pod"),
    ],
)
def test_a_task_is_advised_only_what_its_executor_supports(tmp_path, monkeypatch, capsys, variables, advised):
    for name in ("KUBERNETES_SERVICE_HOST", "PRIME_STARTS_IN_WORKSPACE", "PRIME_ARTIFACTS"):
        monkeypatch.delenv(name, raising=False)
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    monkeypatch.chdir(tmp_path)
    left = LeftFiles()
    (tmp_path / "report.html").touch()
    left.warn()
    warning = capsys.readouterr().err
    assert "report.html" in warning
    assert {way for way in ("`artifacts`", "$JOB_DIR/out", "volume") if way in warning} == advised


@pytest.mark.parametrize(
    ("variables", "named"),
    [
        pytest.param({}, {"seen.txt", "input.csv", "new.db"}, id="in a pod"),
        pytest.param({"PRIME_ARTIFACTS": "*.txt\n*.db"}, {"seen.txt", "input.csv"}, id="artifacts hide no edit"),
        pytest.param({"PRIME_EDITS_WATCHED": "true"}, set(), id="the worker reports them"),
        pytest.param({"PRIME_ALLOW": "edited_files,new_files"}, set(), id="allowed"),
    ],
)
def test_a_task_reports_the_changes_that_nothing_else_covers(tmp_path, monkeypatch, capsys, variables, named):
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    monkeypatch.chdir(tmp_path)
    for name in ("seen.txt", "input.csv"):
        (tmp_path / name).write_text("old")
    left = LeftFiles()
    (tmp_path / "seen.txt").write_text("longer")
    (tmp_path / "input.csv").rename(tmp_path / "new.db")
    left.warn()
    warnings = capsys.readouterr().err
    assert {name for name in ("seen.txt", "input.csv", "new.db") if name in warnings} == named


def test_caches_and_what_a_sqlite_reader_leaves_are_not_reported(tmp_path, monkeypatch, capsys):
    monkeypatch.chdir(tmp_path)
    left = LeftFiles()
    write(tmp_path, {".pytest_cache/README.md": "x", "a.db-shm": "x", "a.db-wal": "", "b.db-wal": "rows"})
    left.warn()
    assert capsys.readouterr().err.startswith("warning: b.db-wal is ")
