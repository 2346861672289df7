"""A stored message is reworded for people, and stays unchanged for programs."""

from __future__ import annotations

from pathlib import Path

import pytest

from agent.util import stored_messages
from agent.util.stored_messages import REWORDED, reworded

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


@pytest.mark.e2e
def test_only_the_json_message_has_the_stored_wording(ask, tmp_path: Path):
    stored = "its list has no values"
    (tmp_path / "job.yaml").write_text(NO_ITEMS)
    waited = ask("job", "run", "-f", tmp_path / "job.yaml", "--wait", "-o", "json").json()["run"]
    assert stored in [instance["message"] for instance in waited["instances"]]

    commands = [("run", "show", waited["id"]), ("run", "explain", waited["id"])]
    for command in [*commands, ("job", "run", "-f", tmp_path / "job.yaml", "--wait")]:
        done = ask(*command)
        assert REWORDED[stored] in done.out + done.err, command
        assert stored not in done.out + done.err, command


def test_every_reworded_message_still_exists():
    root = Path(stored_messages.__file__).parents[2]
    files = [path for package in ("agent", "executors") for path in (root / package).rglob("*.py")]
    source = "\n".join(path.read_text() for path in files if path.name != "stored_messages.py")
    assembled = {"and the work goes on without it"}  # tests/runtable/test_stored_texts.py pins it
    assert {stored for stored in REWORDED if stored not in source} == assembled


def test_no_display_text_is_reworded_again():
    assert [reworded(stored) for stored in REWORDED] == list(REWORDED.values())
    assert [reworded(shown) for shown in REWORDED.values()] == list(REWORDED.values())
