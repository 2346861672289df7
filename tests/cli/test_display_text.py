"""prime rewords its own stored messages for people, but never a task's error."""

from __future__ import annotations

from pathlib import Path

import pytest

from agent.runtable.rows.messages import Message

pytestmark = pytest.mark.e2e

STORED = "its list has no values"
SHOWN = Message.NO_ITEMS.text
NO_ITEMS = """
version: 3
name: load
owner: me
task:
  name: shell
  for_each: {values: "{{ .tasks.list.outputs.files }}"}
  config: {SCRIPT: "true"}
hooks:
  - name: shell
    instance: list
    hooktype: pre
    config:
      SCRIPT: |
        echo '{"files": []}' > "$JOB_DIR/out/outputs.json"
"""
FAILS = f"""
import prime

@prime.job()
def own_error():
    raise prime.Fail({STORED!r})
"""


def outputs(ask, *job: str | Path) -> tuple[dict, list[str]]:
    """Run a job. Return the run as JSON, and the output of each command that describes it."""
    run = ask("job", "run", *job, "--wait", "-o", "json").json()["run"]
    commands = [("run", "show", run["id"]), ("run", "explain", run["id"]), ("job", "run", *job, "--wait")]
    return run, [done.out + done.err for done in (ask(*command) for command in commands)]


def test_only_the_json_message_has_the_stored_wording(ask, tmp_path: Path):
    (tmp_path / "job.yaml").write_text(NO_ITEMS)
    run, texts = outputs(ask, "-f", tmp_path / "job.yaml")
    assert STORED in [instance["message"] for instance in run["instances"]]
    assert [(SHOWN in text, STORED in text) for text in texts] == [(True, False)] * 3


@pytest.mark.system
def test_a_task_error_with_the_same_words_is_shown_as_written(ask, folder: Path):
    (folder / "jobs" / "own_jobs.py").write_text(FAILS)
    applied = ask("job", "apply", "jobs/own_jobs.py")
    assert applied.code == 0, applied.err
    _run, texts = outputs(ask, "own_error")
    assert f"cause: {STORED}" in texts[0].splitlines()
    assert not any(SHOWN in text for text in texts)
