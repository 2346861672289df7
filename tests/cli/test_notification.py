"""`prime event`: what could not be told, and why."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.cli.project import Prime
from tests.framework.waiting import until
from tests.leader.addresses import closed_port

TOLD = """
version: 2
name: told
owner: me
behavior:
  notify: [{on: success, channels: ['slack://#team']}]
  webhook: [{on: job_success, endpoints: [{url: 'URL/T0K3N'}]}]
task: {name: shell, config: {SCRIPT: 'true'}}
"""


@pytest.fixture
def closed() -> Iterator[str]:
    with closed_port() as url:
        yield url


def test_what_is_not_delivered_is_listed_with_its_reason_and_its_next_try(
    ask: Prime, folder: Path, closed: str
) -> None:
    path = folder / "jobs/told/job.yaml"
    path.parent.mkdir()
    path.write_text(TOLD.replace("URL", closed))
    run = ask("job", "run", "-f", "jobs/told/job.yaml", "--wait", "-o", "json").json()["run"]

    def tried() -> dict[str, Any] | None:
        events = ask("event", "list", "--run", run["id"][:8], "-o", "json").json()["events"]
        return {one["endpoint"]: one for one in events if one["tries"]} if all(one["tries"] for one in events) else None

    slack, webhook = sorted(until(tried, "both were tried").values(), key=lambda one: str(one["endpoint"]))
    assert "there is no secret NOTIFY_SLACK (nor NOTIFY_SLACK_TEAM)" in slack["error"]
    assert (slack["state"], webhook["state"]) == ("waiting", "waiting")
    assert "Connection refused" in webhook["error"]
    shown = ask("event", "list").out
    assert "slack://#team" in shown
    assert f"webhook {closed.removeprefix('http://')} " in shown
    assert "T0K3N" not in shown
    assert ask("event", "list", "--run", "0000").code == 4
    for of_the_run in (ask("run", "show", run["id"]).out, ask("run", "explain", run["id"]).out):
        assert "slack://#team" in of_the_run
        assert "Connection refused" in of_the_run
    assert ask("secret", "set", "NOTIFY_SLACK_TEAM", stdin="neither a token nor a URL").code == 0
    assert ask("event", "retry", slack["id"][:8], webhook["id"]).out.count("will be resent") == 2

    def tried_again() -> str | None:
        shown = ask("run", "show", run["id"]).out
        return shown if shown.count("given_up") == 1 else None

    again = until(tried_again, "the one with a malformed secret was given up")
    assert f"event retry {slack['id'][:8]}" in again
    assert ask("event", "retry", "0000").code == 4
