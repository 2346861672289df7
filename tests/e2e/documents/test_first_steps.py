"""A new user's first steps do what their documents show, on three agents."""

from __future__ import annotations

import pytest

from tests.e2e.documents.conftest import Agents
from tests.e2e.documents.reader import IN_CLONE, Shell, document, follow, section

pytestmark = [pytest.mark.timeout(600)]

README_USE = "Use them in another one"


def test_the_readme_uses_agents_that_run(beside_examples: Shell, agents: Agents) -> None:
    readme = document("README.md")
    job = readme.partition("```console")[0]
    text = job + section(readme, "Install it").partition(README_USE)[2]
    assert "localhost:9100" in text
    follow(text.replace("localhost:9100", agents.address), beside_examples)


def test_the_tutorial_does_what_it_shows(empty: Shell) -> None:
    follow(document("docs/tutorial.md").partition(IN_CLONE)[2], empty)
