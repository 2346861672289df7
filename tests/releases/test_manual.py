"""The help topics of the previous release, and the pages that it cites, still lead somewhere."""

from __future__ import annotations

import subprocess

from tests.cli.terminal import prime
from tests.documents.places import CITED_PAGE, has_place
from tests.releases.installations import EARLIER, PACKAGES, ROOT, require_commit


def git(*arguments: str) -> str:
    require_commit(EARLIER)
    return subprocess.run(["git", "-C", ROOT, *arguments], capture_output=True, text=True, check=True).stdout


def test_every_help_topic_of_the_previous_release_prints_a_page() -> None:
    pages = [path for path in git("ls-tree", "-r", "--name-only", EARLIER, "docs").split() if path.endswith(".md")]
    moved = [page for page in pages if not (ROOT / page).exists()]
    assert len(pages) > 100
    assert [page for page in moved if not prime("help", page).out.startswith("# ")] == []


def test_every_page_and_heading_that_the_previous_release_cites_exists() -> None:
    cited = set(CITED_PAGE.findall(git("grep", "-hI", "docs/", EARLIER, "--", *PACKAGES, "deploy", "examples")))
    assert len(cited) > 50
    assert [(page, anchor) for page, anchor in sorted(cited) if not has_place(ROOT / page, anchor)] == []
