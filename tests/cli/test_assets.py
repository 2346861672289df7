"""Assets as people have them, from the project folder to the task."""

from __future__ import annotations

from pathlib import Path

from tests.cli.project import Prime

SCRIPT = """\
set -e
cd "$JOB_DIR/in"
while read -r table; do echo "$table"; done < tables.txt
wc -l < key | tr -d " "
./tool
"""
JOB = "version: 3\nname: load\nowner: me\ntask: {name: shell}\n"


def test_a_task_gets_whole_lists_keys_that_end_and_programs_that_run(ask: Prime, folder: Path) -> None:
    assets = folder / "jobs" / "load" / "assets"
    assets.mkdir(parents=True)
    (assets.parent / "job.yaml").write_text(JOB)
    (assets / "script.sh").write_bytes(b"\xef\xbb\xbf" + SCRIPT.replace("\n", "\r\n").encode())  # as Windows saves it
    (assets / "tables.txt").write_text("orders\ncustomers\npayments\n")
    (assets / "key").write_text("{{ .secret.KEY }}\n")
    (assets / "tool").write_text("#!/bin/sh\necho tool\n")
    (assets / "tool").chmod(0o755)
    (warning,) = ask("job", "validate", assets.parent, "-o", "json").json()["warnings"]
    assert warning["file"] == "jobs/load/assets/script.sh"
    assert ask("secret", "set", "KEY", stdin="a key\n").code == 0
    (assets.parent / "this.yml").write_text("owner: nobody\n")
    applied = ask("job", "apply", assets.parent)
    assert applied.code == 0
    assert "this.yml" in applied.err
    assert "jobs/load/assets/script.sh" in applied.err
    run = ask("job", "run", "load", "--wait", "-o", "json").json()["run"]
    assert run["state"] == "success"
    assert ask("run", "logs", run["id"]).out.split() == ["orders", "customers", "payments", "1", "tool"]
