"""Which files in a shared working directory are reported as lost."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from agent.worker.lost_files import WorkdirListing
from tests.project.trees import write


def reported(listing: WorkdirListing) -> list[str]:
    """Return the paths in each warning."""
    return [re.sub(r"^warning: (changes to )?| (is|are) deleted .*", "", line) for line in listing.warnings()]


@pytest.mark.parametrize(("is_last", "created"), [(False, []), (True, ["data/new.db, site/"])])
def test_edits_of_deployed_files_always_count_and_new_files_only_at_the_end(
    tmp_path: Path, is_last: bool, created: list[str]
) -> None:
    write(tmp_path, dict.fromkeys(["run.sh", "data/seen.txt", "handed.csv"], "old"))
    listing = WorkdirListing(tmp_path, {"run.sh", "data/seen.txt"}, is_last=is_last)
    written = ["data/seen.txt", "handed.csv", "data/new.db", "site/a/b.html", ".tmp/a", "data/__pycache__/a.pyc"]
    write(tmp_path, dict.fromkeys(written, "longer"))
    (tmp_path / "empty").mkdir()
    assert reported(listing) == ["data/seen.txt", *created]


def test_links_are_not_followed_and_a_file_that_replaces_one_counts(tmp_path: Path) -> None:
    write(tmp_path, {"work/seen.txt": "old", "kept/rows.csv": "old"})
    work = tmp_path / "work"
    (work / "seen.txt").unlink()
    (work / "seen.txt").symlink_to(tmp_path / "kept/rows.csv")
    listing = WorkdirListing(work, {"seen.txt"}, is_last=True)
    (work / "data").symlink_to(tmp_path / "kept")
    write(work, {"data/new.csv": "new", "seen.txt": "longer"})
    assert reported(listing) == []
    (work / "data/new.csv").replace(work / "seen.txt")
    assert reported(listing) == ["seen.txt"]


def test_a_file_name_cannot_add_a_log_line(tmp_path: Path) -> None:
    listing = WorkdirListing(tmp_path, (), is_last=True)
    (tmp_path / "a\nb").write_text("")
    assert reported(listing) == ["'a\\nb'"]
