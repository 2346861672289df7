"""Changed code against a real agent: the plan, the apply, `job code` and `repair --old-code` (docs/failed.md)."""

from __future__ import annotations

import shlex
from pathlib import Path
from typing import Any

import pytest

from tests.cli.project import Prime

pytestmark = pytest.mark.e2e

JOBS = """
import prime
from lib.rules import LIMIT, SHARE

DAILY = dict(cron="0 2 * * *", start="2024-01-01", window="1d", schedule={"end_date": "2024-01-09"}, owner="me")

@prime.job(**DAILY)
def orders():
    return 100 * SHARE

@prime.job(**DAILY, needs=orders)
def report(orders):
    return min(orders, LIMIT)

@prime.job(cron="0 2 * * *", start="2099-01-01", owner="me")
def rebuild():
    return SHARE
"""
RULES = "SHARE = {}\nLIMIT = 50\n"
SCRIPT_JOB = """
version: 3
name: load
owner: me
schedule: {start_date: "2024-01-01", end_date: "2024-01-09", interval: "@daily"}
behavior: {retry: {count: 0}}
window: {size: 1d}
steps:
  first: {task: shell, config: {SCRIPT: "echo {{ .proj.schema }}"}}
  second: {task: shell, after: [first], config: {SCRIPT: "true"}}
"""


class Shop:
    """A project, and commands that must succeed."""

    def __init__(self, ask: Prime, folder: Path) -> None:
        self.ask = ask
        self.folder = folder
        self.project = folder.parent.name
        (folder / "jobs/greet/job.yaml").unlink()

    def write(self, path: str, text: str) -> None:
        (self.folder / path).parent.mkdir(exist_ok=True)
        (self.folder / path).write_text(text)

    def set_schema(self, value: str) -> None:
        settings = f"project: {{name: {self.project}, variables: {{schema: {value}}}}}\n"
        self.write("optimus.yaml", settings + "namespaces: [{name: default, job: {path: jobs}}]\n")

    def do(self, command: str) -> str:
        answer = self.ask(*shlex.split(command.removeprefix("prime ")))
        assert answer.code == 0, answer.out + answer.err
        return answer.out + answer.err

    def old_code(self) -> Any:
        return self.ask("job", "plan", "-o", "json").json()["old_code"]

    def codes(self, job: str) -> tuple[int, dict[int, int]]:
        found = self.ask("job", "code", job, "-o", "json").json()
        return found["present"], {one["code"]: one["ticks"] for one in found["codes"]}


@pytest.fixture
def shop(ask: Prime, folder: Path) -> Shop:
    return Shop(ask, folder)


def test_an_edited_constant_names_only_the_days_of_the_function_that_uses_it(shop: Shop) -> None:
    shop.write("jobs/jobs.py", JOBS)
    shop.write("lib/rules.py", RULES.format(0.1))
    shop.do("job apply")
    shop.do("backfill orders report --from 2024-01-02 --to 2024-01-03 --yes --wait")
    shop.write("lib/rules.py", RULES.format("0.1  # of the price"))
    planned = shop.ask("job", "plan")
    assert (planned.code, "~" in planned.out, shop.old_code()) == (5, False, [])

    shop.write("lib/rules.py", RULES.format(0.2))
    command = "prime repair orders --old-code"
    entry = {"job": f"{shop.project}/orders", "code": 2, "ticks": 2, "readers": [f"{shop.project}/report"]}
    assert shop.old_code() == [{**entry, "command": command}]
    planned = shop.ask("job", "plan")
    assert [line for line in planned.out.splitlines() if line.startswith("~")] == ["~ orders", "~ rebuild"]
    for text in (planned.out, shop.do("job apply")):
        assert all(part in text for part in ("SHARE in lib/rules.py", "2024-01-02..2024-01-03", command, "1 job has"))
    assert (shop.codes("orders"), shop.codes("report"), shop.codes("rebuild")) == (
        (2, {1: 2, 2: 0}),
        (1, {1: 2}),
        (1, {}),
    )
    assert [job["job"] for job in shop.ask("job", "code", "-o", "json").json()["jobs"]] == [entry["job"]]
    assert {"-SHARE = 0.1", "+SHARE = 0.2"} <= set(shop.do("job code orders --diff 1").splitlines())
    shop.do(f"problems --strict --project {shop.project}")

    assert shop.ask("repair", "--old-code", "--yes").code == 2
    shop.do(f"{command} --day 2024-01-03 --yes --wait")
    assert shop.codes("orders") == (2, {1: 1, 2: 1})
    assert "2 (present)" in shop.do("job code orders")
    shop.write("lib/rules.py", RULES.format(0.1))
    assert [(one["code"], one["ticks"]) for one in shop.old_code()] == [(1, 1)]
    shop.write("jobs/jobs.py", JOBS.replace("(**DAILY)", "(**DAILY, revision=2)"))
    assert "--old-code" not in shop.ask("job", "plan").out


def test_a_variable_is_code_and_kept_steps_keep_its_number_also_after_a_delete(shop: Shop) -> None:
    shop.set_schema("old")
    shop.write("jobs/load/job.yaml", SCRIPT_JOB)
    shop.do("job apply")
    shop.do("backfill load --from 2024-01-02 --to 2024-01-03 --yes --wait")
    shop.set_schema("new")
    shop.write("jobs/load/job.yaml", SCRIPT_JOB.replace('"true"', '"true; true"'))
    ((code, command),) = [(one["code"], one["command"]) for one in shop.old_code()]
    assert "variable schema" in shop.do("job apply")
    assert shop.codes("load") == (code, {1: 2, 2: 0})
    assert {"-old", "+new", "+true; true"} <= set(shop.do("job code load --diff 1").splitlines())
    assert shop.ask("job", "code", "load", "--diff", "3").code != 0

    run = shop.ask("run", "list", "--job", "load", "-o", "json").json()["runs"][0]["id"]
    again = shop.ask("run", "clear", run, "--instance", "second", "--latest", "-o", "json").json()["run"]["id"]
    shop.do(f"run wait {again}")
    assert shop.codes("load") == (2, {1: 2, 2: 0})
    shop.do(f"{command} --yes --wait")
    assert shop.codes("load") == (2, {1: 0, 2: 2})

    shop.do("job delete load")
    shop.do("job apply")
    assert shop.codes("load")[0] == 2
    shop.do("job delete load")
    shop.write("jobs/load/job.yaml", SCRIPT_JOB)
    shop.do("job apply")
    assert shop.codes("load") == (3, {1: 0, 2: 2, 3: 0})
