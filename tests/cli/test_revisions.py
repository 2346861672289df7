"""A new revision against a real agent: its plan, its stale ticks and their repair (docs/failed.md)."""

from __future__ import annotations

import shlex
from pathlib import Path

import pytest

from tests.cli.project import Prime
from tests.cli.terminal import on_terminal
from tests.framework.waiting import until

pytestmark = pytest.mark.e2e

JOB = """
version: 3
name: {name}
owner: me
schedule: {{start_date: "2024-01-01", end_date: "2024-01-09", interval: "@daily"}}
task:
  name: shell
  window: {{size: {size}}}
  config: {{SCRIPT: '{script}; echo {name} {{{{ .DEND | Date }}}} >> {log}'}}
"""


class Shop:
    """load -> daily, which both write a line for each tick."""

    def __init__(self, ask: Prime, folder: Path) -> None:
        self.ask, self._folder, self._log = ask, folder, folder.parent / "written"
        (folder / "jobs/greet/job.yaml").unlink()
        self.write("load")
        self.write("daily", "dependencies: [{job: load}]\n")

    def write(self, name: str, more: str = "", script: str = "true", size: str = "1d") -> None:
        path = self._folder / "jobs" / name / "job.yaml"
        path.parent.mkdir(exist_ok=True)
        path.write_text(JOB.format(name=name, script=script, size=size, log=self._log) + more)

    def do(self, command: str) -> str:
        answer = self.ask(*shlex.split(command))
        assert answer.code == 0, answer.out + answer.err
        return answer.out + answer.err

    def load_three_days(self) -> None:
        self.do("job apply")
        self.do("replay create load 2024-01-02 2024-01-04 --downstream --wait")
        self._log.unlink()

    def written(self) -> list[str]:
        return self._log.read_text().replace("2024-01-0", "").splitlines()

    def stale(self) -> dict[str, int]:
        groups = self.ask("problems", "-o", "json").json()["stale"]
        own = (group for group in groups if group["project"] == self._folder.parent.name)
        return {ticks["job"]: ticks["count"] for group in own for ticks in group["ticks"]}

    def restates(self) -> dict[str, int]:
        planned = self.ask("job", "plan", "-o", "json").json()["restates"]
        return {one["job"].partition("/")[2]: one["ticks"] for one in planned}

    def repair_as_planned(self) -> None:
        command = self.ask("job", "plan").out.partition("after you apply: prime ")[2].splitlines()[0]
        self.do("job apply")
        self.do(f"{command} --yes --wait")


@pytest.fixture
def shop(ask: Prime, folder: Path) -> Shop:
    return Shop(ask, folder)


def test_a_revision_outdates_the_planned_ticks_and_only_a_repair_mends_them(shop: Shop) -> None:
    shop.load_three_days()
    shop.write("load", "description: a comment\n")
    assert (shop.restates(), "revision" in shop.ask("job", "plan").out) == ({}, False)
    shop.do("job apply")
    assert shop.stale() == {}

    shop.write("load", "revision: 2\nrevision_since: 2024-01-03\n")
    assert shop.restates() == {"load": 2, "daily": 2}
    planned = shop.ask("job", "plan").out
    assert ("revision: 1 -> 2" in planned, "prime repair load --stale --older" in planned) == (True, True)
    shop.do("job apply")
    assert (shop.stale(), shop.restates()) == ({"load": 2, "daily": 2}, {})
    assert "revision 2" in shop.do("problems --job load")

    run = shop.ask("run", "list", "--job", "load", "-o", "json").json()["runs"][0]["id"]
    shop.do(f"run clear {run}")
    until(lambda: shop.ask("run", "show", run, "-o", "json").json()["run"]["state"] == "success")
    assert (shop.stale(), shop.written()) == ({"load": 2, "daily": 2}, ["load 4"])
    assert "revision 2" in shop.do(f"run explain {run}")

    shop.do("repair load --stale --older --yes --wait")
    written = shop.written()[1:]
    assert (shop.stale(), sorted(written)) == ({}, ["daily 3", "daily 4", "load 3", "load 4"])
    assert all(written.index(f"load {day}") < written.index(f"daily {day}") for day in (3, 4))


def test_two_revisions_count_a_tick_once_and_a_period_of_them_can_be_dismissed(shop: Shop) -> None:
    shop.load_three_days()
    shop.write("load", "revision: 2\nrevision_since: 2024-01-04\n")
    shop.write("daily", "dependencies: [{job: load}]\nrevision: 2\n")
    assert shop.restates() == {"load": 1, "daily": 3}
    shop.do("job apply")
    shop.do("problems dismiss daily --stale --reason fine")
    assert shop.stale() == {"load": 1, "daily": 1}
    shop.do("problems dismiss load --stale --at 2024-01-04 --reason fine")
    assert shop.stale() == {}


def test_the_planned_command_repairs_the_readers_of_a_job_that_needs_only_its_latest_tick(shop: Shop) -> None:
    latest = "behavior: {needs_ticks: latest}\n"
    shop.write("load", latest)
    shop.load_three_days()
    shop.write("load", f"{latest}revision: 2\n")
    assert shop.restates() == {"load": 1, "daily": 3}
    shop.repair_as_planned()
    assert (shop.stale(), sorted(shop.written())) == ({}, ["daily 2", "daily 3", "daily 4", "load 2024-01-10"])


def test_a_run_that_began_before_the_apply_ends_stale_and_so_does_its_reader(shop: Shop, tmp_path: Path) -> None:
    shop.write("load", script=f"touch {tmp_path}/begun; until test -e {tmp_path}/go; do sleep 0.2; done")
    shop.do("job apply")
    shop.do("replay create load 2024-01-02 --downstream")
    until((tmp_path / "begun").exists)
    shop.write("load", "revision: 2\n")
    shop.do("job apply")
    (tmp_path / "go").touch()
    until(lambda: shop.stale() == {"load": 1, "daily": 1})


def test_a_repair_keeps_no_item_of_an_earlier_revision(shop: Shop, tmp_path: Path) -> None:
    script = f"echo {{{{ .item }}}} >> {tmp_path}/items; test {{{{ .item }}}} = a -o -e {tmp_path}/go || exit 1"
    items = "  for_each: {values: [a, b]}\n"
    shop.write("load", items, script)
    shop.do("job apply")
    assert shop.ask("replay", "create", "load", "2024-01-02", "--wait").code == 1
    (tmp_path / "go").touch()
    shop.write("load", f"{items}revision: 2\n", script)
    shop.repair_as_planned()
    assert (sorted((tmp_path / "items").read_text().split()), shop.stale()) == (["a", "a", "b", "b"], {})


def test_a_revision_without_an_effect_gets_a_warning(shop: Shop) -> None:
    shop.load_three_days()
    shop.do("job disable load --external --reason moved")
    shop.write("load", "revision: 2\n")
    assert (shop.restates(), shop.ask("job", "plan").err.count("warning: revision: ")) == ({}, 1)
    assert "has no effect" in shop.do("job apply")
    assert shop.stale() == {}


def test_a_python_job_has_a_revision(shop: Shop, folder: Path) -> None:
    keys = "cron='@daily', start='2024-01-01', revision=2, revision_since=datetime.date(2024, 1, 3)"
    (folder / "jobs/jobs.py").write_text(f"import datetime, prime\n@prime.job({keys})\ndef sums(): pass\n")
    shop.do("job apply")
    spec = shop.ask("job", "show", "sums", "-o", "json").json()["spec"]
    assert (spec["revision"], spec["revision_since"]) == (2, "2024-01-03")


def test_a_terminal_shows_one_entry_for_a_deployment_and_a_pipe_one_for_each_job(shop: Shop, agent, folder) -> None:
    def revise(number: int) -> None:
        shop.write("load", f"revision: {number}\n", script=f"echo {number}")
        shop.write("daily", f"revision: {number}\ndependencies: [{{job: load}}]\n", script=f"echo {number}")

    shop.load_three_days()
    revise(2)
    assert shop.do("job apply").count("code version 1 -> 2") == 2
    revise(3)
    applied = on_terminal("--host", agent.url, "job", "apply", folder=folder)
    assert (applied.count("code version 2 -> 3"), applied.count("revision")) == (0, 1)

    problems = f"problems --project {folder.parent.name}"
    assert shop.do(problems).count("prime repair --problem") == 2
    shown = on_terminal("--host", agent.url, *problems.split(), "--limit", "1", folder=folder)
    assert "not shown" not in shown
    (command,) = [line.partition("prime ")[2] for line in shown.splitlines() if "prime repair --problem" in line]
    shop.do(f"{command} --yes --wait")
    assert (shop.stale(), len(shop.written())) == ({}, 6)
