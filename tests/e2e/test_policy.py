"""`prime access` against a real agent, as docs/teams.md shows it."""

from __future__ import annotations

import os
import sys
from contextlib import closing
from pathlib import Path

import pytest

from agent.client.client import path
from tests.cli.terminal import prime
from tests.e2e.agents import AgentProcess
from tests.e2e.documents.reader import Shell, chapter, document, follow

pytestmark = pytest.mark.e2e


def test_the_page_does_what_it_shows_and_the_policy_survives_a_crash(agent: AgentProcess, tmp_path: Path) -> None:
    paths = f"{Path(sys.executable).parent}:{os.environ['PATH']}"
    first, heading, rest = chapter(document("docs/teams.md"), "Policies").partition("### Reading it back")
    agent.token = agent.client().post(path("tokens"), {"name": "boss", "role": "admin"})["token"]
    admin = {"PRIME_TOKEN": agent.token}
    with closing(Shell(tmp_path, os.environ | admin | {"PATH": paths, "PRIME_HOST": agent.url})) as shell:
        follow(first, shell)
        agent.kill()
        agent.start()
        shell.run(f"export PRIME_HOST={agent.url}")
        follow(heading + rest, shell)
    file = tmp_path / "access.yaml"
    file.write_text(file.read_text().replace("slots: 20", "slots: many"))
    apply = ["--host", agent.url, "access", "apply", str(file)]
    refused = prime(*apply, env=admin)
    assert (refused.code, f"{file}:6:12: error: namespaces.shop/pay.slots" in refused.err) == (4, True)
    mistyped = prime(*apply, "--client-secret", "staff=hush-hush", env=admin)
    assert (mistyped.code, "hush" in mistyped.err) == (2, False)
    assert prime("--host", agent.url, "access", "delete", env=admin).code == 2
