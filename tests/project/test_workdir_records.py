"""A job with a shared working directory is rejected if it remembers its earlier runs there."""

from __future__ import annotations

import json

import pytest

from agent.project.checks.offline_checks import validate
from agent.project.folder import load_folder
from tests.project.trees import write

SENDS_ONCE = "grep -q 7 seen.txt || echo 7 >> seen.txt"
SCRIPTS = {
    "bot.py": 'if os.path.isfile("seen.txt"):\n    seen = open("seen.txt").read()\nopen("seen.txt", "w").write(seen)\n',
    "export.py": 'open("a.csv", "w").write("1")\nif os.path.exists("a.csv"):\n    upload(open("a.csv"))\n',
}


def findings(root, first, second="date", files=(), **keys):
    steps = {"first": {"run": first}, "second": {"run": second, "after": "first"}}
    job = {"workdir": "shared", "steps": steps} | keys
    write(root, {"prime.yaml": json.dumps({"project": "shop", "jobs": {"send": job}}), **SCRIPTS, **dict(files)})
    return validate(load_folder(root)).problems


@pytest.mark.parametrize(
    "script",
    [
        SENDS_ONCE,
        "python3 bot.py",
        "touch seen.txt\ncomm -13 seen.txt - | send\nfetch > seen.txt",
        "if [ -f seen.txt ]; then last=$(cat seen.txt); fi\ndate > seen.txt",
    ],
)
def test_a_record_of_earlier_runs_is_rejected(tmp_path, script):
    (problem,) = findings(tmp_path, script)
    assert (problem.check, problem.severity, "`keep: [seen.txt]`" in problem.hint) == ("new_files", "error", True)


@pytest.mark.parametrize(
    ("first", "second"),
    [
        pytest.param("echo 1 >> a.txt\ncat a.txt", "date", id="collected and then read"),
        pytest.param("python3 export.py", "date", id="written and then tested"),
        pytest.param("[ -f a.csv ] || curl -o a.csv example.com\nwc -l a.csv", "date", id="a download"),
        pytest.param("make", "jq . a.json > b.json\nmv b.json a.json", id="the result of another program"),
        pytest.param("fetch > seen.txt", SENDS_ONCE, id="from an earlier step"),
        pytest.param(SENDS_ONCE, "load seen.txt", id="for a later step"),
        pytest.param(SENDS_ONCE.replace("seen", "/var/seen"), "date", id="an absolute path"),
        pytest.param(SENDS_ONCE.replace("seen", ".tmp"), "date", id="temporary"),
    ],
)
def test_scratch_files_are_accepted(tmp_path, first, second):
    assert not findings(tmp_path, first, second)


def test_the_finding_can_be_allowed(tmp_path):
    assert not findings(tmp_path, SENDS_ONCE, allow=["new_files"])


def test_the_hint_settles_the_finding(tmp_path):
    assert not findings(tmp_path, SENDS_ONCE, workdir="", keep=["seen.txt"], behavior={"workspace": True})


def test_a_deployed_file_is_left_to_the_run_that_changes_it(tmp_path):
    assert not findings(tmp_path, SENDS_ONCE, "python3 export.py", {"seen.txt": "1\n"})
