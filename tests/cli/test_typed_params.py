"""Annotations and file params, from a jobs file to what its functions receive."""

from __future__ import annotations

import json
import re
import uuid
from datetime import date, datetime
from decimal import Decimal
from enum import Enum

import pytest

import prime as package
from tests.cli.functions import client, folder, ok
from tests.cli.terminal import prime
from tests.plugins.attempts import write

__all__ = ["client", "folder"]
pytestmark = [pytest.mark.system, pytest.mark.e2e]

TYPED = """\
from __future__ import annotations
import enum
from datetime import date, datetime
from typing import Literal, Optional
import prime

class Mode(enum.Enum):
    FAST = "fast"
    FULL = "full"

def count(year: int | None, modes: list[Mode] = [Mode.FAST]):
    return repr((year, modes))

@prime.job(steps=[count], timezone="Asia/Tokyo")
def census(
    count,
    days: list[date],
    since: datetime = datetime(2026, 1, 1),
    mode: Mode = Mode.FULL,
    size: Optional[Literal["s", "m"]] = None,
    shares: list[float] | None = None,
):
    return [count, [day.day for day in days], since.isoformat(), mode.name, size, repr(shares)]

@prime.job(partitions=[7])
def store(partition: int):
    return partition + 1

@prime.job
def untyped(years: set[int] | None = None): ...
"""
FILES = """\
import prime

@prime.job
def load(sheet: prime.File, extra: prime.File | None = None):
    return {"name": sheet.path.name, "text": sheet.path.read_text(), "extra": extra and extra.path.read_text()}

@prime.job(typed_params=True, retries=1, retry_delay=0)
def consume(sheet: prime.File, run):
    text = sheet.path.read_text()
    sheet.path.write_text("changed")
    assert run.attempt == 2
    return text

@prime.job(api=True, allow=["new_files"])
def parent():
    open("made.csv", "w").write("from a task")
    client = prime.Client()
    return client.result(client.run("load", params={"sheet": prime.File("made.csv")}))

SCRIPT = "cd /; echo {{ .params.sheet.name }} has $(cat {{ .params.sheet.path }})"
prime.spec("shell", params={"sheet": {"type": "file"}}, task={"name": "shell", "config": {"SCRIPT": SCRIPT}})
"""
TESTS = """\
version: 1
tests:
  - name: it reads a file beside the test
    job: shell
    at: 2026-03-01T02:00:00Z
    with: {params: {sheet: data/rows.csv}}
    given: {/shell: real}
    expect: {/shell: {output: {has: rows.csv has beside}}}
  - name: it reads a file that the test writes
    job: shell
    at: 2026-03-01T02:00:00Z
    with: {files: {own.csv: written}, params: {sheet: "{{ .test.dir }}/own.csv"}}
    given: {/shell: real}
    expect: {/shell: {output: {has: own.csv has written}}}
"""


class Mode(Enum):
    FAST = "fast"


def started(ask, *words):
    return ok(ask, "job", "run", *words, "-o", "json").json()["run"]["id"]


def test_each_annotation_declares_a_param_and_receives_its_type(ask, folder, client):
    write(folder, {"jobs/jobs.py": TYPED})
    assert "warning" not in ok(ask, "job", "apply").err
    usual = started(ask, "census", "--param", "days=2026-03-01", "--param", "days=2026-03-02")
    given = {"days": [date(2026, 3, 5)], "since": datetime.fromisoformat("2026-03-01 09:30"), "year": 2020}
    chosen = client.run("census", params={**given, "mode": Mode.FAST, "modes": [], "size": "s", "shares": [1]})
    key = client.run("store", partition=7)
    assert client.result(usual) == [
        "(None, [<Mode.FAST: 'fast'>])",
        [1, 2],
        "2026-01-01T00:00:00",
        "FULL",
        None,
        "None",
    ]
    assert client.result(chosen) == ["(2020, [])", [5], "2026-03-01T09:30:00+09:00", "FAST", "s", "[1.0]"]
    assert client.result(key) == 8
    assert len(client.result(started(ask, "census", "--param", "days=2026-03-01, yesterday"))[1]) == 2
    assert ask("job", "run", "census", "--param", "days=", "--param", "mode=FAST").code == 4
    assert "declares no param" in ask("job", "run", "untyped", "--param", "years=2020").err


@pytest.mark.parametrize(
    ("keys", "argument"),
    [
        ("typed_params=False", ""),
        ("typed_params=True", "sheets: list[prime.File]"),
        ("typed_params=True, partitions=['1_2']", "partition: int"),
        ("typed_params=True, cron='@daily', start='2026-01-01'", "sheet: prime.File"),
        ("typed_params='yes'", ""),
    ],
)
def test_a_param_that_no_run_could_receive_is_rejected(folder, keys, argument):
    write(folder, {"jobs/jobs.py": f"import prime\n@prime.job({keys})\ndef load({argument}): ...\n"})
    assert len(prime("job", "validate", "-o", "json", folder=folder).json()["errors"]) == 1


def test_a_file_arrives_from_the_cli_the_client_a_task_and_an_earlier_run(ask, folder, client):
    write(folder, {"jobs/jobs.py": FILES, "Q1 März.csv": "first", "fixed.csv": "second"})
    ok(ask, "job", "apply")
    first = started(ask, "load", "--upload", "sheet=Q1 März.csv")
    again = started(ask, "load", "--params-from", first, "--upload", "extra=fixed.csv")
    fixed = client.run("load", params_from=again, params={"sheet": package.File(folder / "fixed.csv")})
    assert [[*client.result(run).values()] for run in (first, again, fixed, client.run("parent"))] == [
        ["Q1_M_rz.csv", "first", None],
        ["Q1_M_rz.csv", "first", "second"],
        ["fixed.csv", "second", "second"],
        ["made.csv", "from a task", None],
    ]
    assert [run["id"] for run in client.runs("load", params={"sheet": package.File(folder / "fixed.csv")})] == [fixed]
    assert "fixed.csv has second" in ok(ask, "job", "run", "shell", "--upload", "sheet=fixed.csv", "--follow").out
    assert client.result(started(ask, "consume", "--upload", "sheet=fixed.csv")) == "second"  # each attempt has a copy
    for wrong in ("sheet=absent.csv", "sheet=jobs", "shet=fixed.csv", "fixed.csv"):
        assert ask("job", "run", "load", "--upload", wrong).code == 2
    assert ask("job", "run", "load", "--param", "sheet=@fixed.csv").code == 4
    with pytest.raises(TypeError, match=r"prime\.File"):
        client.run("load", params={"sheet": folder / "fixed.csv"})


def test_the_help_of_job_run_starts_with_the_inputs():
    text = ok(prime, "job", "run", "--help").out
    assert re.findall(r"^  (--[a-z-]+)", text, re.MULTILINE)[:3] == ["--param", "--upload", "--params-from"]


def test_a_file_arrives_without_a_cluster(folder, capfd):
    write(
        folder,
        {"jobs/jobs.py": FILES, "a.csv": "local", "tests/data/rows.csv": "beside", "tests/load.test.yaml": TESTS},
    )
    assert "a.csv has local" in ok(prime, "job", "run", "shell", "--local", "--upload=sheet=a.csv", folder=folder).out
    ok(prime, "job", "exec", "shell", "--upload", "sheet=a.csv", folder=folder)
    assert "a.csv has local" in capfd.readouterr().out
    assert json.dumps("local") in ok(prime, "job", "exec", "load", "--upload", "sheet=a.csv", folder=folder).out
    assert "2 passed" in ok(prime, "test", folder=folder).out
    (folder / "tests/data/rows.csv").unlink()
    assert "with.params.sheet" in prime("job", "validate", folder=folder).err


DEFAULTS = """\
import prime
REGION = "%s"

@prime.job(typed_params=True)
def extract(dry_run: bool = False): ...

@prime.job(typed_params=True, needs=[extract])
def export(region: str = REGION, size: int = 1, customer: str | None = None, dry_run: bool = False):
    return region
"""


def test_a_rerun_names_the_defaults_that_the_earlier_run_did_not_store(ask, folder, client, capsys):
    write(folder, {"jobs/jobs.py": DEFAULTS % "eu"})
    ok(ask, "job", "apply")
    first = started(ask, "export")
    write(folder, {"jobs/jobs.py": DEFAULTS % "us"})
    ok(ask, "job", "apply")
    (warning,) = re.findall("warning: .*", ok(ask, "job", "run", "export", "--params-from", first).err)
    assert re.findall("region|size|customer", warning) == ["customer", "region"]
    assert client.result(client.run("export", params_from=first)) == "us"
    assert warning in capsys.readouterr().err
    assert client.result(client.run("export", params_from=first, params={"region": "eu", "customer": None})) == "eu"
    assert not capsys.readouterr().err


def test_a_pipeline_is_rejected_if_its_other_jobs_would_ignore_a_param(ask, folder, client):
    write(folder, {"jobs/jobs.py": DEFAULTS % "eu"})
    ok(ask, "job", "apply")

    def run(*params):
        words = [word for param in params for word in ("--param", param)]
        return ask("job", "run", "export", "--upstream", "--wait", *words)

    refused = run("dry_run=true")
    assert (refused.code, "run for real: extract" in refused.err, client.runs("extract")) == (4, True, [])
    assert [run(*params).code for params in (["absent:size=1"], ["size=1", "export:size=2"], ["extract:size=1"])] == [
        4
    ] * 3
    for params in (["dry_run=false"], ["size=2"], ["export:dry_run=true"], ["dry_run=true", "extract:dry_run=yes"]):
        assert run(*params).code == 0
    assert [one["params"]["dry_run"] for one in client.runs("extract")] == [True, False, False, False]


@pytest.mark.parametrize("value", [{1}, Decimal(1), [uuid.UUID(int=1)]])
def test_the_client_names_a_param_that_json_cannot_hold(client, value):
    with pytest.raises(TypeError, match=r"params\.ids"):
        client.run("export", params={"ids": value})
