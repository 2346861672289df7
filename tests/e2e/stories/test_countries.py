"""The project in `examples/countries` on three agents."""

from __future__ import annotations

import shutil
from pathlib import Path
from typing import Any, Final

from tests.cli.terminal import prime
from tests.e2e.cluster import Cluster
from tests.framework.times import time_at
from tests.framework.waiting import until

EXAMPLE: Final = Path(__file__).parents[3] / "examples" / "countries"
TICK: Final = "2026-03-02T02:15:00Z"


class Team:
    """People with a copy of the project, and the folder where deliveries arrive."""

    def __init__(self, three: Cluster, root: Path) -> None:
        self.three, self.folder, self.inbox = three, shutil.copytree(EXAMPLE, root / "countries"), root / "inbox"
        self.inbox.mkdir()
        settings = self.folder / "optimus.yaml"
        settings.write_text(settings.read_text().replace("/tmp/countries", str(self.inbox)))
        orders = self.folder / "jobs" / "orders" / "job.yaml"  # no tick may come during the test
        orders.write_text(orders.read_text().replace("\nschedule:\n", '\nschedule:\n  end_date: "2026-04-01"\n'))

    def ask(self, *words: str, code: int = 0) -> Any:
        hosts = ",".join(agent.url for agent in self.three.up)
        done = prime("--host", hosts, *words, "-o", "json", folder=self.folder)
        assert done.code == code, done
        return done.json()

    def deliver(self, country: str, rows: int) -> None:
        (self.inbox / f"{country}.csv").write_text("".join(f"{number},x\n" for number in range(rows)))

    def run_of(self, job: str, state: str = "success") -> Any:
        """The newest run of a job, once it has this state."""

        def found() -> Any:
            runs = self.ask("run", "list", "-p", "countries", "--job", job)["runs"]
            return next((run for run in runs[:1] if run["state"] == state), None)

        run = until(found, f"{job} is {state}")
        return self.ask("run", "show", run["id"])["run"]


def test_each_capability_does_what_the_example_says(three: Cluster, tmp_path: Path) -> None:
    team = Team(three, tmp_path)
    assert {job["name"] for job in team.ask("job", "plan", code=5)["jobs"]} == {"orders", "forecast", "report"}
    for words in (("project", "apply"), ("plugin", "apply"), ("job", "apply")):
        team.ask(*words)
    team.ask("job", "plan")

    team.ask("replay", "create", "orders", TICK)
    waiting = until(
        lambda: team.ask("run", "list", "-p", "countries", "--job", "orders")["runs"], "the tick has its run"
    )[0]
    team.deliver("DE", 3)
    team.deliver("FR", 0)  # grep finds none, and fails
    (team.inbox / "complete").touch()
    failed = team.run_of("orders", "failed")
    assert failed["id"] == waiting["id"]
    states = {each["item"]: each["state"] for each in failed["instances"] if each["item_of"]}
    assert states == {"DE": "success", "FR": "failed"}

    team.deliver("FR", 2)
    team.ask("run", "retry", failed["id"])
    mended = team.run_of("orders")
    attempts = {each["item"]: len(each["attempts"]) for each in mended["instances"] if each["item_of"]}
    assert attempts == {"DE": 1, "FR": 3}, "the item that had succeeded does not run again"
    assert {each["name"]: each["state"] for each in mended["instances"]}["announce"] == "skipped", "it is old news"
    newest = team.ask("job", "run", "orders", "--wait")["run"]["id"]
    (announced,) = team.ask("run", "assets", newest, "--instance", "announce")["assets"]
    assert announced["envs"]["TEXT"] == "new orders: DE 3 FR 2"

    report, forecast = team.run_of("report"), team.run_of("forecast")
    assert report["scheduled_at"] == forecast["scheduled_at"] == TICK
    assert time_at(report, "started_at") >= time_at(forecast, "finished_at")
    assert [each["exit_code"] for each in forecast["instances"][0]["attempts"]] == [75, 0]

    month = ("--from", "2026-02-01T00:00:00Z", "--to", "2026-03-01T00:00:00Z", "--wait")
    assert team.ask("job", "run", "report", *month)["run"]["state"] == "success"

    job = team.folder / "jobs" / "report" / "job.yaml"
    right = job.read_text()
    job.write_text(right.replace("SCRIPT: echo", "SCRIPT: exit 1; echo"))
    team.ask("job", "apply")
    other, broken = (team.ask("job", "run", "report", "--wait", code=1)["run"] for _ in range(2))
    job.write_text(right)
    team.ask("job", "apply")
    team.ask("run", "retry", broken["id"], "--latest")
    assert team.run_of("report")["repeats"] == broken["id"]
    assert team.ask("run", "mark", other["id"], "success", "--reason", "done by hand")["run"]["state"] == "success"

    shutil.rmtree(job.parent)
    team.ask("job", "apply", "--prune", "--yes")
    assert {found["name"] for found in team.ask("job", "list")["jobs"]} == {"orders", "forecast"}
