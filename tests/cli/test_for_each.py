"""The commands about runs treat a task with `for_each` and its items as they treat a plain task."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from tests.cli.project import Prime

pytestmark = pytest.mark.e2e

JOB = """
version: 3
name: load
owner: me
task:
  name: shell
  for_each: {values: "{{ .tasks.list.outputs.files }}", at_once: 1}
  config:
    SCRIPT: |
      echo "loads {{ .item }}" | tee -a HERE/loaded
      echo '{"file": "{{ .item }}"}' > "$JOB_DIR/out/outputs.json"
      test {{ .item }} != bad || exit 1
hooks:
  - {name: shell, instance: list, hooktype: pre, config: {SCRIPT: "cp HERE/files $JOB_DIR/out/outputs.json"}}
  - name: shell
    instance: publish
    config: {SCRIPT: "echo {{ range .tasks.shell.results }}{{ .outputs.file }} {{ end }} > HERE/published"}
"""


def test_a_run_is_shown_and_repaired_through_the_name_of_its_task(ask: Prime, tmp_path: Path) -> None:
    (tmp_path / "job.yaml").write_text(JOB.replace("HERE", str(tmp_path)))
    (tmp_path / "files").write_text(json.dumps({"files": ["a", "bad"]}))
    run = ask("job", "run", "-f", tmp_path / "job.yaml").out.strip()
    followed = ask("run", "logs", run, "--instance", "shell", "--follow")
    assert [line.split("| ")[1] for line in followed.out.splitlines() if "|" in line] == ["loads a", "loads bad"]
    assert ask("run", "wait", run).code == 1
    assert ask("run", "logs", run, "--instance", "shell").out == "shell.0 | loads a\nshell.1 | loads bad\n"
    assert "None" not in ask("run", "explain", run).out

    (tmp_path / "files").write_text(json.dumps({"files": ["c", "a"]}))
    (tmp_path / "loaded").unlink()
    assert ask("run", "clear", run, "--instance", "list", "--downstream").code == 0
    assert ask("run", "wait", run).code == 0
    assert (tmp_path / "loaded").read_text() == "loads c\nloads a\n"
    assert (tmp_path / "published").read_text() == "c a\n"

    shown = ask("run", "show", run, "-o", "json").json()["run"]["instances"]
    items = [(one["name"], one["item"], one["dropped"]) for one in shown if one["item_of"]]
    assert items == [("shell.2", "c", False), ("shell.0", "a", False), ("shell.1", "bad", True)]
    outputs = ask("run", "outputs", run, "--instance", "shell", "-o", "json").json()["outputs"]
    assert [one["outputs"]["file"] for one in outputs if one["outputs"]] == ["c", "a"]
    assets = ask("run", "assets", run, "--instance", "shell", "-o", "json").json()["assets"]
    assert [one["instance"] for one in assets] == ["shell.2", "shell.0"]
    assert ask("run", "logs", run, "--attempt", "2").out == "loads a\n"
    assert ask("run", "logs", run, "--attempt", "3").code == 2
    assert ask("run", "logs", run, "--instance", "shell.1").out == "loads bad\n"

    other = ask("job", "run", "-f", tmp_path / "job.yaml", "--wait", "-o", "json").json()["run"]["id"]
    diff = ask("run", "diff", other, run, "-o", "json").json()
    assert {"what": "shell.0.item", "before": '"a"', "after": '"c"'} in diff["changes"]
    assert diff["untold"] == {}


TEARDOWN = """
version: 3
name: remote
owner: me
task:
  name: shell
  for_each: {values: "{{ .tasks.list.outputs.files }}"}
  config:
    SCRIPT: |
      echo '{"query": "q{{ .item }}"}' > "$JOB_DIR/out/outputs.json"
      test {{ .item }} = 1
hooks:
  - {name: shell, instance: list, hooktype: pre, config: {SCRIPT: "cp HERE/files $JOB_DIR/out/outputs.json"}}
  - name: shell
    instance: stop
    hooktype: teardown
    config:
      SCRIPT: echo stops {{ range .tasks.shell.results }}{{ with index .left "query" }}{{ . }}{{ end }}{{ end }}
"""


def test_a_teardown_reads_what_failed_items_have_left_and_runs_without_a_list(ask: Prime, tmp_path: Path) -> None:
    (tmp_path / "job.yaml").write_text(TEARDOWN.replace("HERE", str(tmp_path)))
    for stopped in ("stops\n", "stops q2\n"):
        run = ask("job", "run", "-f", tmp_path / "job.yaml", "--wait", "-o", "json").json()["run"]["id"]
        assert ask("run", "logs", run, "--instance", "stop").out == stopped
        (tmp_path / "files").write_text(json.dumps({"files": [1, 2]}))
