"""What pages tell of the project's own tools is so. The chaos tests' command is typed in tests/e2e/chaos."""

from __future__ import annotations

import os

import pytest

from tests.e2e.documents.conftest import ROOT
from tests.e2e.documents.reader import Shell, document, follow

pytestmark = pytest.mark.timeout(300)


@pytest.mark.parametrize("page", ["docs/design/gossip.md", "docs/performance.md", "docs/design/verification.md"])
def test_a_tool_does_what_its_page_shows(page: str) -> None:
    shell = Shell(ROOT, os.environ)
    try:
        follow(document(page).partition("## Chaos tests")[0], shell)
    finally:
        shell.close()
