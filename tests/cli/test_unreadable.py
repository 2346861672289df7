"""Files and folders of a project that are empty or cannot be read: commands name them."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from tests.cli.project import Prime, shell_job
from tests.cli.terminal import prime

COMPILE = ("job", "compile", "greet", "--at", "2026-01-02T00:00:00Z")


def unlistable(folder: Path) -> None:
    """Create a folder below another that cannot be listed, even by root: its path is too long."""
    above = os.open(folder, os.O_RDONLY)
    for _ in range(os.pathconf(folder, "PC_PATH_MAX") // 200 + 1):
        os.mkdir("d" * 200, dir_fd=above)
        below = os.open("d" * 200, os.O_RDONLY, dir_fd=above)
        os.close(above)
        above = below
    os.close(above)


@pytest.mark.parametrize("content", [b"", b"# nothing\n", b"owner: me\n", b"{name: greet", b"name: greet \xff"])
def test_a_job_that_is_not_found_may_be_in_a_file_without_a_readable_name(folder: Path, content: bytes) -> None:
    (folder / "jobs/greet/job.yaml").write_bytes(content)
    for words in (COMPILE, COMPILE[:3], ("job", "next", "greet")):
        done = prime(*words, folder=folder)
        assert (done.code, done.err.startswith("jobs/greet/job.yaml:")) == (2, True), done.err


def test_a_job_in_json_form_is_found_with_its_errors(folder: Path) -> None:
    (folder / "jobs/greet/job.yaml").write_text('{"version": 9, "name": "greet"}')
    done = prime(*COMPILE, folder=folder)
    assert (done.code, "jobs/greet/job.yaml:1:13" in done.err) == (1, True)


@pytest.mark.parametrize("file", ["jobs/this.yaml", "jobs/greet/assets/query.sql"])
def test_a_job_is_not_compiled_without_a_file_of_it_that_cannot_be_read(folder: Path, file: str) -> None:
    shell_job(folder, "other", "true")
    (folder / file).symlink_to("gone")
    for words in (COMPILE, ("job", "validate")):
        done = prime(*words, folder=folder)
        assert (done.code, f"{file}:1:1" in done.out + done.err) == (1, True)
    assert prime("job", "next", "other", folder=folder).code == (1 if file == "jobs/this.yaml" else 0)


def test_a_folder_of_assets_that_cannot_be_listed_is_an_error(folder: Path) -> None:
    unlistable(folder / "jobs/greet/assets")
    (error,) = prime("job", "validate", "-o", "json", folder=folder).json()["errors"]
    assert error["file"].startswith("jobs/greet/assets/ddd")


@pytest.mark.e2e
def test_nothing_is_pruned_while_a_folder_cannot_be_searched_for_jobs(applied: Prime, folder: Path) -> None:
    unlistable(folder / "jobs")
    done = applied("job", "apply")
    assert (done.code, "jobs/ddd" in done.err) == (0, True)
    assert applied("job", "apply", "--prune", "--yes").code == 4
