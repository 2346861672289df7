"""The key `files`, from the project folder to the task."""

from __future__ import annotations

import json
import os
from pathlib import Path
from typing import Any

from tests.cli.project import Prime, shell_job
from tests.project.trees import write

ODD = {
    "lib/windows.py": b"\xef\xbb\xbfa = 1\r\nb = 2\r\n",
    "lib/model.sql": b"  select {{ ref('orders') }} {% if x %}\n\n",
    'lib/größe 日本/it\'s $a "name".bin': bytes(range(256)),
    "lib/empty": b"",
    "lib/tool": b"#!/bin/sh\necho tool\n",
}
EVERYWHERE = """\
version: 3
name: load
owner: me
files: [./main.py]
dependencies: [{command: {name: ready, run: 'cp -pR "$JOB_DIR/in" COPIES/ready'}}]
task:
  name: shell
  for_each: {values: [a, b]}
  config: {SCRIPT: 'cp -pR "$JOB_DIR/in" COPIES/{{ .item }}'}
hooks: [{name: shell, hooktype: post, config: {SCRIPT: 'cp -pR "$JOB_DIR/in" COPIES/hook'}}]
"""
PRINT = 'cat "$JOB_DIR/in/lib/version"'


def run(ask: Prime, *words: str | Path) -> dict[str, Any]:
    found: dict[str, Any] = ask(*words, "--wait", "-o", "json").json()["run"]
    return found


def test_every_instance_finds_the_files_unchanged(ask: Prime, folder: Path, tmp_path: Path) -> None:
    job = EVERYWHERE.replace("COPIES", str(tmp_path))
    write(folder, {**ODD, "this.yaml": "files: [lib]", "jobs/load/job.yaml": job, "jobs/load/main.py": "{{ main"})
    write(folder, {"jobs/load/assets/lib/job.txt": '{{ print "rendered" }}', "lib/.env": "A=1"})
    (folder / "lib/tool").chmod(0o700)
    (folder / "lib/linked.py").symlink_to("../jobs/load/main.py")
    assert ask("job", "apply", "jobs/load").code == 0
    done = run(ask, "job", "run", "load", "--check-dependencies")
    assert done["state"] == "success"
    expected = {**ODD, "main.py": b"{{ main", "lib/linked.py": b"{{ main", "lib/job.txt": b"rendered"}
    for copy in (tmp_path / name for name in ("ready", "a", "b", "hook")):
        found = {str(path.relative_to(copy)): path for path in copy.rglob("*") if path.is_file()}
        assert {name: path.read_bytes() for name, path in found.items() if name[0] != "."} == expected
        assert [name for name, path in found.items() if os.access(path, os.X_OK)] == ["lib/tool"]
    shown = ask("job", "show", "load", "-o", "json").json()
    assert shown["spec"]["files"] == ["./main.py", "lib"]
    assert {json.dumps(one["files"]) for one in ask("run", "assets", done["id"], "-o", "json").json()["assets"]} == {
        json.dumps(shown["files"])
    }
    for words in (("job", "show", "load"), ("run", "assets", done["id"])):
        assert shown["files"]["lib"][:12] in ask(*words).out
    compiled = ask("job", "compile", "load", "--at", "2026-01-01T00:00:00Z", "-o", "json").json()
    assert compiled["files"] == {"./main.py": ["main.py"], "lib": sorted([*ODD, "lib/linked.py"])}


def test_a_plan_names_the_shared_file_that_changes_several_jobs(ask: Prime, folder: Path) -> None:
    (folder / "jobs/greet/job.yaml").unlink()
    for name in ("load", "send"):
        shell_job(folder, name, PRINT, "files: [lib]\n")
    write(folder, {"lib/version": "one\n"})
    assert ask("job", "apply").code == 0
    write(folder, {"lib/version": "two\n"})
    lines = ask("job", "plan").out.splitlines()
    assert [line.split()[-1] for line in lines[:-1]] == ["load", "lib/version", "send", "lib/version"]


def test_a_run_keeps_its_version_and_plan_apply_and_diff_name_what_has_changed(ask: Prime, folder: Path) -> None:
    shell_job(folder, "load", f"{PRINT}; exit 1", "files: [lib]\n")
    write(folder, {"lib/version": "one\n", "lib/old.env.py": "", "lib/same.py": "", "lib/tool": ""})
    assert ask("job", "apply", "jobs/load").code == 0
    first = run(ask, "job", "run", "load")["id"]
    os.utime(folder / "lib/version", (0, 0))
    assert [job["effect"] for job in ask("job", "plan", "jobs/load", "-o", "json").json()["jobs"]] == ["unchanged"]

    write(folder, {"lib/version": "two\n", "lib/new.py": ""})
    (folder / "lib/old.env.py").unlink()
    (folder / "lib/tool").chmod(0o755)
    differing = [
        ("files/lib/new.py", False, True),
        ("files/lib/old.env.py", True, False),
        ("files/lib/tool", True, True),
        ("files/lib/version", True, True),
    ]

    def files(changes: list[dict[str, Any]]) -> list[tuple[str, bool, bool]]:
        return [(one["what"], bool(one["before"]), bool(one["after"])) for one in changes if "files" in one["what"]]

    (planned,) = ask("job", "plan", "jobs/load", "-o", "json").json()["jobs"]
    assert (planned["effect"], files(planned["changes"])) == ("changed", differing)
    said = ask("job", "apply", "jobs/load").err
    assert [name for name in ("new.py", "old.env.py", "same.py", "version") if name not in said] == ["same.py"]

    assert ask("run", "retry", first).code == 0
    assert ask("run", "wait", first).code == 1
    assert ask("run", "logs", first, "--attempt", "2").out == "one\n"
    latest = ask("run", "retry", first, "--latest", "-o", "json").json()["run"]["id"]
    assert ask("run", "wait", latest).code == 1
    assert ask("run", "logs", latest).out == "two\n"
    difference = ask("run", "diff", latest, "-o", "json").json()
    assert files(difference["changes"]) == differing
    assert difference["texts"]["files/lib/version"].splitlines()[-2:] == ["-one", "+two"]
    assert "files/lib/old.env.py" in ask("run", "diff", latest).out


def test_a_spec_that_is_not_applied_runs_with_its_files_and_once_for_a_request(ask: Prime, folder: Path) -> None:
    shell_job(folder, "load", PRINT, "files: [lib]\n")
    write(folder, {"lib/version": f"{folder}\n"})  # the agent lacks it at the first request, and has it at the second
    spec = folder / "jobs/load/job.yaml"
    first, again = (run(ask, "job", "run", "-f", spec, "--request-id", "once")["id"] for _ in range(2))
    assert first == again
    piped = ask("job", "run", "-f", "-", "--wait", "-o", "json", stdin=spec.read_text()).json()["run"]["id"]
    assert [ask("run", "logs", one).out for one in (first, piped)] == [f"{folder}\n"] * 2
    (folder / "lib/outside").symlink_to(folder.parent)
    for words in (("job", "run", "-f", spec), ("job", "apply", spec), ("job", "plan", spec), ("job", "validate", spec)):
        refused = ask(*words)
        assert refused.code != 0
        assert "jobs/load/job.yaml:5:8" in refused.out + refused.err
        assert "lib/outside" in refused.out + refused.err


def test_a_dbt_project_among_the_assets_is_refused_with_the_name_of_the_key(ask: Prime, folder: Path) -> None:
    write(folder, {"jobs/greet/assets/models/orders.sql": "select * from {{ ref('customers') }}"})
    write(folder, {"jobs/greet/assets/models/a.sql": '{{ config(materialized="view") }} {{ ref("a") }}'})
    errors = ask("job", "validate", "-o", "json").json()["errors"]
    assert ["`files`" in error["message"] for error in errors] == [True, True]
