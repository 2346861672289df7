"""A new user's first steps do what their documents show."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.e2e.documents.reader import IN_CLONE, Shell, document, follow, section
from tests.e2e.ports import free_ports

pytestmark = [pytest.mark.timeout(600)]


def test_the_readme_repairs_a_failed_day(cold: Shell, agents) -> None:
    """`make pages` also types the commands of the clone. The examples have a project `shop` already."""
    readme = document("README.md").replace("shop", "cart").replace("localhost:9100", agents.address)
    # The shared `prime dev` watches another folder, so the test applies what the reader's own one would.
    for command in ("prime job run", "prime repair"):
        readme = readme.replace(f"$ {command}", f"$ prime job apply\n$ {command}")
    follow(readme[readme.index("```python") : readme.index("## Features")] + section(readme, "Quick start"), cold)


def test_the_tutorial_builds_backfills_and_repairs_a_pipeline(cold: Shell, tmp_path: Path) -> None:
    (port,) = free_ports(1)
    text = document("docs/tutorial.md").partition(IN_CLONE)[2]
    follow(text.replace("/tmp/cafe", str(tmp_path / "data")).replace("8899", str(port)), cold)
