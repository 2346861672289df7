"""`trigger.files` in a YAML job with a shell task, on one real agent."""

from __future__ import annotations

import json
import os
from pathlib import Path
from typing import Final

import pytest

from tests.e2e.agents import AgentProcess
from tests.e2e.watchers.shop import Shop
from tests.framework.waiting import until

JOB: Final = """
version: 3
name: {name}
owner: tests
trigger:
  files: {{pattern: {data}/inbox/*.csv, every: 1s, settle: 1s}}
task:
  name: shell
  config:
    FILE: '{{{{ .params.event.path }}}}'
    SCRIPT: printf '["%s", "%s"]\\n' "${{FILE##*/}}" "$(cat "$FILE")" >> {data}/loaded.log
"""


def test_each_version_of_a_file_runs_once_until_the_state_is_reset(
    tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    agent = AgentProcess(tmp_path / "agent", "--executors", "process")
    agent.start()
    shop = Shop(agent, tmp_path)
    inbox = shop.data / "inbox"
    inbox.mkdir()
    (shop.folder / "jobs/load").mkdir()
    (shop.folder / "jobs/load/job.yaml").write_text(JOB.format(name="load", data=shop.data))

    def deliver(name: str, text: str) -> None:
        (inbox / f"{name}.tmp").write_text(text)
        os.utime(inbox / f"{name}.tmp", (0, 0))
        (inbox / f"{name}.tmp").rename(inbox / name)

    try:
        assert "existing files" in shop("job", "apply")
        until(lambda: "nothing has matched" in (shop.watchers()["load"]["note"] or ""), "the watcher lists the folder")
        name = "{{ a }} $b ü.csv"
        for count, text in enumerate("ABA", start=1):
            deliver(name, text)
            assert shop.wait_written("loaded", count)[-1] == [name, text]

        shop("job", "exec", "load--watch")
        printed = capfd.readouterr().out
        event = json.loads(next(line for line in printed.splitlines() if line.startswith("{")))
        assert event["body"] == {"path": f"{inbox}/{name}", "size": 1, "modified": "1970-01-01T00:00:00Z"}

        shop("job", "rename", "load", "prices")
        deliver("later.csv", "C")
        assert shop.wait_written("loaded", 4)[3:] == [["later.csv", "C"]]
        shop("job", "state", "prices", "--reset", "--reason", "the table was dropped")
        assert sorted(shop.wait_written("loaded", 6)[4:]) == [["later.csv", "C"], [name, "A"]]
    finally:
        shop.end()
        agent.leave()
