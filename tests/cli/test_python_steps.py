"""Functions as steps and items, and the sources of their arguments, on a real agent (docs/python.md)."""

from __future__ import annotations

import json
import subprocess
from datetime import date
from pathlib import Path

import pytest

import prime as package
from tests.cli.functions import attempts_of, client, folder, ok
from tests.cli.project import Prime
from tests.cli.terminal import prime
from tests.e2e.agents import PROGRAM, AgentProcess
from tests.plugins.attempts import write

__all__ = ["client", "folder"]
pytestmark = [pytest.mark.system, pytest.mark.e2e]

EXPORT = """\
import prime


def tables(names: str = "orders items"):
    return None if names == "none" else names.split()


@prime.step(for_each=tables, retries=2, retry_delay=0)
def load(item, run):
    if item == "broken":
        raise prime.Fail("no retry")
    if item == "flaky" and run.attempt == 1:
        raise OSError("once")
    if item == "closed":
        raise prime.Skip
    return item, run.day


@prime.job(steps=[load, tables], window="1d")
def export(load):
    return load


@prime.job(after=export, for_each="export")
def upload(item):
    return item[0].upper()
"""
CORRECTED = """\
import prime
from work import divide

DAYS = {"cron": "0 2 * * *", "start": "2025-03-01", "schedule": {"end_date": "2025-03-02"}, "window": "1d"}


def numbers():
    return [1, 0, 2]


prime.step(divide, for_each=numbers)


@prime.job(steps=[numbers, divide], **DAYS)
def total(divide):
    return divide
"""
DIVIDE = "def divide(item):\n    open('{log}', 'a').write(f'{{item}} ')\n    return 4 // {divisor}\n"
ARGUMENTS = """\
import functools, logging, os, sys
from datetime import date
import prime


@prime.job(args={"table": "{{ .proj.schema }}.a {x}", "more": {"z": ["{{.proj.schema}}"], "a": (date(2026, 3, 1),)}})
def constants(table, more):
    return table, more


@prime.job(for_each=[{"z": 1, "a": 2}])
def ordered(item):
    return [*item]


@prime.job(for_each=[("a", 1)])
def pairs(item):
    return item


def inner(size: int = 1, place: str = os.environ.get("PRIME_JOB"), colour="red"):
    return size, place, colour


@prime.job(steps=[inner], params={"colour": {"default": "blue"}}, trigger={"webhook": {"secret": "HOOK"}})
def defaults(inner, size: int = 2, event: dict | None = None):
    return *inner, size, event and [*event.items()]


@functools.cache
@prime.job
def exits():
    logging.getLogger("own").info("first")
    logging.getLogger("own").debug("hidden")
    exec("logging.getLogger('library').info('hidden'); logging.getLogger('library').warning('second')")
    logging.basicConfig(level=logging.ERROR, format="mine %(message)s")
    logging.getLogger("own").warning("hidden")
    logging.error("third")
    sys.exit(0)
"""
AT = "2026-03-02T02:00:00Z"


def test_steps_and_items_pass_their_values_and_retry_alone(ask: Prime, folder: Path, client: package.Client) -> None:
    write(folder, {"jobs/jobs.py": EXPORT})
    ok(ask, "job", "apply")
    lists = ("orders flaky closed", "", "broken", "none")
    runs = {names: client.run("export", at=AT, params={"names": names}) for names in lists}
    day = date(2026, 3, 1)
    assert client.value(runs[lists[0]]) == [("orders", day), ("flaky", day), None]
    assert [attempts_of(client, runs[lists[0]])[f"load.{number}"] for number in range(3)] == [1, 2, 1]
    assert client.value(runs[""]) == []
    for names, failed in (("broken", "load.0"), ("none", "each-tables")):
        with pytest.raises(package.RunFailed):
            client.value(runs[names])
        assert attempts_of(client, runs[names])[failed] == 1
    ok(ask, "job", "run", "upload", "--upstream", "--wait")
    (run,) = client.request(f"runs?project={client.project}&job=upload")["runs"]
    assert client.value(run["id"]) == client.result(run["id"]) == ["ORDERS", "ITEMS"]


@pytest.mark.parametrize("as_steps", [True, False])
def test_after_a_correction_a_repair_runs_only_the_failed_items(ask: Prime, folder: Path, *, as_steps: bool) -> None:
    single = CORRECTED.partition("\n\n\ndef")[0] + "\nprime.job(divide, name='total', for_each=[1, 0, 2], **DAYS)\n"
    log = folder.parent / "log"
    write(
        folder, {"jobs/jobs.py": CORRECTED if as_steps else single, "work.py": DIVIDE.format(log=log, divisor="item")}
    )
    ok(ask, "job", "apply")
    assert ask("replay", "create", "total", "2025-03-02", "--wait").code == 1
    write(folder, {"work.py": DIVIDE.format(log=log, divisor="(item or 4)")})
    ok(ask, "job", "apply")
    ok(ask, "repair", "--yes", "--wait")
    assert sorted(log.read_text().split()) == ["0", "0", "1", "2"]


def test_an_argument_has_its_source_or_the_default_of_python(
    ask: Prime, folder: Path, client: package.Client, agent: AgentProcess
) -> None:
    write(folder, {"jobs/jobs.py": ARGUMENTS})
    ok(ask, "job", "apply")
    runs = {name: client.run(name) for name in ("constants", "ordered", "pairs", "defaults", "exits")}
    event = {"z": "x" * 200_000, "a": 1}
    given = client.run("defaults", params={"size": 7, "place": "here", "event": event})
    table, more = client.value(runs["constants"])
    assert (table, [*more.items()]) == ('li"ve.a {x}', [("z", ['li"ve']), ("a", (date(2026, 3, 1),))])
    assert (client.value(runs["ordered"]), client.value(runs["pairs"])) == ([["z", "a"]], [("a", 1)])
    assert client.value(runs["defaults"]) == (1, "defaults", "blue", 2, None)
    assert client.value(given) == (7, "here", "blue", 7, [*event.items()])
    assert client.value(runs["exits"]) is None
    lines = agent.output(runs["exits"], "python").decode().splitlines()
    lines = [line for line in lines if not line.startswith("waiting:")]  # the runs install the same packages at once
    assert lines == ["INFO own: first", "WARNING library: second", "mine third"]


def test_a_call_of_the_previous_release_works_and_a_plan_names_its_new_sources(
    ask: Prime, folder: Path, client: package.Client
) -> None:
    code = "def load(table, item, day: date = date(2025, 3, 4)):\n    return table, item, day.weekday()\n"
    call = {"function": "work:load", "args": {"table": "a"}, "params": {"day": "date"}}
    config = {"FILE": "-m prime._task", "PRIME_CALL": json.dumps(call)}
    config |= {"PRIME_PARAMS": "{{ toJson .params }}", "PRIME_ITEM": "{{ toJson .item }}"}
    job = {"version": 3, "name": "load", "owner": "sales", "files": ["work.py"]}
    job |= {"task": {"name": "python", "config": config, "for_each": {"values": ["x"]}}}
    job |= {"params": {"day": {"type": "date", "default": "2025-03-04"}}}
    write(folder, {"work.py": f"from datetime import date\n{code}", "jobs/load/job.yaml": json.dumps(job)})
    ok(ask, "job", "apply")
    assert client.result(client.run("load")) == [["a", "x", 1]]
    (folder / "jobs/load/job.yaml").unlink()
    write(folder, {"jobs/jobs.py": "import prime, work\nprime.job(work.load, args={'table': 'a'}, for_each=['x'])\n"})
    assert '+"table": {"value": "a"}' in ask("job", "plan").out


def test_a_test_and_exec_run_single_steps(folder: Path) -> None:
    test = f"""
version: 1
at: {AT}
tests:
  - name: a given list
    job: export
    given: {{/tables: {{outputs: {{return_value: [a]}}}}, /load: real, /export: real}}
    expect: {{/export: {{outputs: {{return_value: [[a, "2026-03-01"]]}}}}}}
"""
    write(folder, {"jobs/jobs.py": EXPORT, "jobs/a.test.yaml": test})
    tested = prime("test", folder=folder)
    assert tested.code == 0, tested.out + tested.err

    def executed(item: str, typed: str = "", *more: str) -> subprocess.CompletedProcess[str]:
        command = [*PROGRAM, "job", "exec", "export", "--instance", "load", "--item", item, "--at", AT, *more]
        return subprocess.run(command, cwd=folder, input=typed, capture_output=True, text=True, check=False)

    done = executed("orders")
    assert (done.returncode, '"orders", "2026-03-01"' in done.stdout) == (0, True), done
    named = prime("job", "exec", "export", "--instance", "load.0", "--at", AT, folder=folder)
    assert "--instance load --item VALUE" in named.err
    done = executed("flaky", "c\np item * 2\nq\n", "--debug")
    assert (done.returncode, "flakyflaky" in done.stdout) == (1, True), done


def test_a_repair_names_an_earlier_step_whose_code_has_changed_and_repeats_it_only_with_stale(
    ask: Prime, folder: Path, client: package.Client
) -> None:
    code = """import prime
def extract(): return {"amount": 1250}
def rate(): return 2
@prime.job(cron="0 2 * * *", start="2025-01-01", window="1d", steps=[extract, rate])
def load(extract, rate): return extract["amout"] * rate
"""
    write(folder, {"jobs/jobs.py": code})
    ok(ask, "job", "apply")
    assert ask("replay", "create", "load", "2025-03-02", "--wait").code == 1
    write(folder, {"jobs/jobs.py": code.replace("1250", "12.5").replace("amout", "amount")})
    ok(ask, "job", "apply")
    (left,) = ask("repair", "--dry-run", "-o", "json").json()["plan"]["left_out"]
    assert (left["include"], "extract" in left["why"], "rate" in left["why"]) == ("stale", True, False)
    assert ask("repair", "--stale", "--yes", "--wait", "-o", "json").json()["plan"]["ticks"][0]["keeps"] == ["rate"]
    assert client.value(client.request(f"runs?project={client.project}")["runs"][0]["id"]) == 25


SKIPS = """\
import prime


@prime.step(for_each=["skip", "none"])
def first(item):
    if item == "skip":
        raise prime.Skip


@prime.job(steps=[first], for_each=first)
def second(item):
    return f"called with {item}"


def orders(): ...
def refunds(): raise prime.Skip


@prime.job(steps=[orders, refunds])
def load(orders, refunds): ...
"""


def test_skipped_work_is_no_input(ask: Prime, folder: Path, client: package.Client) -> None:
    write(folder, {"jobs/jobs.py": SKIPS})
    ok(ask, "job", "apply")
    assert client.value(client.run("second")) == [None, "called with None"]
    assert client.value(run := client.run("load")) is None
    assert client.request(f"runs/{run}")["run"]["state"] == "skipped"
