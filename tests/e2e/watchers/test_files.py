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


RESENT: Final = """
FILES = {"pattern": DATA / "inbox/*.csv", "every": "1s", "settle": "0s", "backlog": 2}

@prime.job(trigger={"files": FILES}, behavior={"max_active_runs": 1})
def load(event):
    while not (DATA / "go").exists():
        time.sleep(0.05)
    write("loaded", Path(event["path"]).read_text())
"""


def test_a_file_that_changes_while_its_run_is_queued_gets_warnings(tmp_path: Path) -> None:
    agent = AgentProcess(tmp_path / "agent", "--executors", "process")
    agent.start()
    shop = Shop(agent, tmp_path)
    inbox = shop.data / "inbox"
    inbox.mkdir()
    for name in "abc":
        (inbox / f"{name}.csv").write_text(name)
    try:
        shop.apply(RESENT)
        shop.wait_watcher("load", "blocked")
        assert "1 file is waiting" in shop("job", "list", "--watchers")
        (inbox / "b.tmp").write_text("resent")
        (inbox / "b.tmp").rename(inbox / "b.csv")
        (shop.data / "go").touch()
        runs = shop.wait_runs("load", "success", 4)
        facts = [agent.run(run["id"])["instances"][0]["attempts"][-1]["facts"] for run in runs]
        assert ["b.csv" in one.get("warnings", "") for one in facts] == [False, True, False, False]
        (warning,) = until(lambda: shop.watchers()["load"]["warnings"], "the status has a warning")
        assert (warning["kind"], warning["path"]) == ("changed", f"{inbox}/b.csv")
        assert warning["message"] in shop("job", "show", "load")
    finally:
        shop.end()
        agent.leave()
