"""A new user's first steps do what their documents show, on three agents; the walkthrough kills the leader."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.e2e.documents.conftest import Agents
from tests.e2e.documents.reader import IN_CLONE, Shell, document, follow, section
from tests.e2e.ports import free_ports

pytestmark = [pytest.mark.timeout(600)]

README_USE = "Use them in another one"


def placed(text: str, root: Path, port: int) -> str:
    """With files and a port of the test's own in the place of those for everybody."""
    for name in ("prime-pipeline", "rates"):
        text = text.replace(f"/tmp/{name}", str(root / name))
    return text.replace("8899", str(port))


def test_the_readme_uses_agents_that_run(beside_examples: Shell, agents: Agents) -> None:
    readme = document("README.md")
    job = readme.partition("```console")[0]
    text = job + section(readme, "Install it").partition(README_USE)[2]
    assert "localhost:9100" in text
    follow(text.replace("localhost:9100", agents.address), beside_examples)


def test_the_walkthrough_does_what_it_shows(shell: Shell, agents: Agents, tmp_path: Path) -> None:
    (port,) = free_ports(1)
    for file in (agents.examples / "pipeline").glob("*/optimus.yaml"):
        file.write_text(placed(file.read_text(), tmp_path, port))
    follow(placed(document("docs/walkthrough.md"), tmp_path, port), shell)


def test_the_first_job_does_what_it_shows(empty: Shell) -> None:
    follow(document("docs/first-job.md").partition(IN_CLONE)[2], empty)


def test_a_project_is_made_for_developing(empty: Shell) -> None:
    follow(document("docs/developing.md"), empty)


def test_questions_are_answered_by_their_commands(shell: Shell) -> None:
    follow(document("docs/faq.md"), shell)
