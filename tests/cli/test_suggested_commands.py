"""Every command that prime suggests works as it is printed, also outside the project folder."""

from __future__ import annotations

import json
import re
import shlex
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest

from tests.cli.project import Prime
from tests.cli.terminal import Answer, prime
from tests.e2e.agents import AgentProcess
from tests.e2e.endpoint import taking
from tests.framework.waiting import until

pytestmark = [pytest.mark.system, pytest.mark.e2e]

SCRIPT = (
    'test ! -e "{0}/$PRIME_JOB.broken" || exit 3; echo "$PRIME_JOB $(echo "$SCHEDULED_AT" | cut -c10)" >> {0}/written'
)


def tick(day: int) -> str:
    return f"2024-01-0{day}T00:00:00Z"


@dataclass
class Shop:
    """Daily jobs with a window and without `needs_ticks`, so that a repair of an older tick needs `--older`."""

    prime: Prime
    folder: Path
    url: str
    printed: str = ""  # by the last suggested command

    def ask(self, *words: str) -> Answer:
        """Type a command in the project folder. Lists have only this project."""
        is_list = words[0] == "problems" or words[1] == "list"
        return self.prime(*words, *(["--project", self.folder.parent.name] if is_list else []))

    def apply(self, name: str, above: str = "", **behavior: Any) -> Answer:
        spec = {
            "version": 3,
            "name": name,
            "owner": "me",
            "schedule": {"start_date": "2024-01-01", "end_date": "2024-01-09", "interval": "0 0 * * *"},
            "behavior": {"retry": {"count": 0}, **behavior},
            "dependencies": [{"job": above, "on_failure": "fail"}] if above else [],
            "task": {"name": "shell", "window": {"size": "1d"}, "config": {"SCRIPT": SCRIPT.format(self.folder)}},
        }
        (self.folder / "jobs" / name).mkdir(exist_ok=True)
        (self.folder / "jobs" / name / "job.yaml").write_text(json.dumps(spec))
        return self.ask("job", "apply", f"jobs/{name}")

    def replay(self, job: str, *days: int, broken: bool = False) -> Answer:
        flag = self.folder / f"{job}.broken"
        if broken:
            flag.touch()
        done = self.ask("replay", "create", job, *map(tick, days), "--downstream", "--wait")
        flag.unlink(missing_ok=True)
        assert done.code == broken, done
        self.ask("problems")  # it makes a new survey; `run explain` and `run retry` may use one of the last seconds
        return done

    def run(self, job: str, day: int) -> str:
        runs = self.ask("run", "list", "--job", job, "-o", "json").json()["runs"]
        return str(next(run["id"] for run in runs if run["scheduled_at"] == tick(day)))

    def typed(self, printed: Answer | str, begin: str) -> set[str]:
        """Type the first command with this beginning, and return what the tasks have written since."""
        text = printed if isinstance(printed, str) else printed.out + printed.err
        found = re.search(rf"prime ({begin}[^`\n;]*)", text)
        assert found is not None, text
        (self.folder / "written").write_text("")
        words = shlex.split(found[1])
        asks = words[0] == "repair" or (words[0] == "backfill" and "--day" in words)
        done = prime(
            "--host",
            self.url,
            *words,
            *(["--yes"] if asks else []),
            folder=Path("/"),
        )
        assert done.code == 0, (found[0], done)
        self.printed = done.out
        until(self.rests, "its runs have ended")
        return set((self.folder / "written").read_text().splitlines())

    def rests(self) -> bool:
        replays = self.ask("replay", "list", "-o", "json").json()["replays"]
        runs = self.ask("run", "list", "-o", "json").json()["runs"]
        return not {each["state"] for each in (*replays, *runs)} & {"running", "queued", "pending"}


def failed_day(shop: Shop, **behavior: Any) -> None:
    """Day 2 of `load` has failed and has ended that of `sums`. Day 3 has succeeded."""
    shop.apply("load", **behavior)
    shop.apply("sums", "load")
    shop.replay("load", 2, broken=True)
    shop.replay("load", 3)


def good_days(shop: Shop, **behavior: Any) -> None:
    shop.apply("load", **behavior)
    shop.apply("sums", "load")
    shop.replay("load", 2, 3)


def mark(shop: Shop) -> Answer:
    return shop.ask("run", "mark", shop.run("load", 2), "failed", "--reason", "bad data")


def stale_day(shop: Shop) -> None:
    good_days(shop)
    assert shop.ask("replay", "create", "load", tick(2), "--wait").code == 0
    until(lambda: shop.ask("problems", "-o", "json").json()["stale_ticks"], "the reader is stale")


BOTH = {"load 2", "sums 2"}
Case = Callable[[Shop], None]
CASES: list[Case] = []


def case(function: Case) -> Case:
    CASES.append(function)
    return function


@case
def problems(shop: Shop) -> None:
    failed_day(shop)
    shown = shop.ask("problems")
    assert shop.typed(shown, "run (?:logs|explain)") == set()
    assert shop.typed(shown, "repair") == BOTH


@case
def run_explain(shop: Shop) -> None:
    failed_day(shop)
    assert shop.typed(shop.ask("run", "explain", shop.run("load", 3)), "problems") == set()
    assert shop.typed(shop.ask("run", "explain", shop.run("sums", 2)), "repair") == BOTH


@case
def note_of_a_retry_that_cannot_start(shop: Shop) -> None:
    failed_day(shop)
    noted = shop.ask("run", "retry", shop.run("sums", 2), "--older")
    until(shop.rests, "the retry has ended")
    assert shop.typed(noted, "repair") == BOTH


@case
def note_of_a_retry_with_an_old_spec(shop: Shop) -> None:
    failed_day(shop)
    shop.apply("load", timeout="1h")
    (shop.folder / "load.broken").touch()
    noted = shop.ask("run", "retry", shop.run("load", 2), "--older")
    until(shop.rests, "the retry has ended")
    (shop.folder / "load.broken").unlink()
    assert "load 2" in shop.typed(noted, "run retry")
    shop.ask("repair", "--older", "--yes", "--wait")


@case
def run_mark_failed(shop: Shop) -> None:
    good_days(shop)
    assert shop.typed(mark(shop), "repair") == BOTH


@case
def run_mark_failed_above_a_job_that_needs_older(shop: Shop) -> None:
    good_days(shop, needs_ticks="all")
    assert shop.typed(mark(shop), "repair") == BOTH


@case
def problem_of_a_marked_run(shop: Shop) -> None:
    good_days(shop, needs_ticks="all")
    mark(shop)
    assert shop.typed(shop.ask("problems"), "repair") == BOTH


@case
def run_mark_success(shop: Shop) -> None:
    shop.apply("load", depends_on_past=True)
    shop.replay("load", 2, 3, broken=True)
    noted = shop.ask("run", "mark", shop.run("load", 2), "success", "--reason", "loaded by hand")
    assert shop.typed(noted, "repair") == {"load 3"}


@case
def stale_ticks_in_problems(shop: Shop) -> None:
    stale_day(shop)
    assert shop.typed(shop.ask("problems"), "repair") == {"sums 2"}


@case
def stale_ticks_in_run_explain(shop: Shop) -> None:
    stale_day(shop)
    assert shop.typed(shop.ask("run", "explain", shop.run("sums", 2)), "repair") == {"sums 2"}


@case
def refusal_of_a_replaced_run(shop: Shop) -> None:
    failed_day(shop)
    old = shop.run("load", 2)
    shop.replay("load", 2, broken=True)
    assert shop.typed(shop.ask("run", "retry", old), "problems") == set()
    assert shop.typed(shop.printed, "repair") == BOTH


@case
def refusal_of_an_imported_run(shop: Shop) -> None:
    shop.apply("load")
    shop.replay("load", 3)
    assert shop.ask("run", "import", "load", "--at", tick(2), "--state", "failed").code == 0
    assert shop.typed(shop.ask("run", "retry", shop.run("load", 2)), "backfill") == {"load 2"}


@case
def refusal_of_a_waiting_run(shop: Shop) -> None:
    shop.apply("load")
    shop.apply("sums", "load")
    assert shop.ask("replay", "create", "sums", tick(2)).code == 0
    (run,) = until(lambda: shop.ask("run", "list", "-o", "json").json()["runs"], "the reader waits")
    assert "/sums@2024-01-01`" in shop.ask("run", "retry", run["id"]).err
    assert shop.typed(shop.ask("run", "explain", run["id"]), "backfill") == BOTH


@case
def run_that_waits_for_a_day_without_a_run(shop: Shop) -> None:
    shop.apply("load")
    shop.apply("sums", "load")
    shop.replay("load", 3)
    started = shop.ask("job", "run", "sums", "--at", tick(2), "--check-dependencies", "-o", "json")
    explained = shop.ask("run", "explain", started.json()["run"]["id"])
    assert shop.typed(explained, "backfill") == BOTH


@case
def failed_replay(shop: Shop) -> None:
    shop.apply("load")
    shop.replay("load", 2, broken=True)
    (replay,) = shop.ask("replay", "list", "-o", "json").json()["replays"]
    assert shop.typed(shop.ask("replay", "show", replay["id"]), "replay resume") == {"load 2"}


@case
def manual_run_at_a_tick(shop: Shop) -> None:
    shop.apply("load")
    shop.apply("report", "load")
    shop.replay("load", 2, 3)
    noted = shop.ask("job", "run", "load", "--at", tick(2), "--wait")
    assert shop.typed(noted, "backfill") == {"load 2", "report 2"}


@case
def past_that_has_failed(shop: Shop) -> None:
    shop.apply("load", depends_on_past=True)
    shop.replay("load", 2, 3, broken=True)
    assert shop.typed(shop.ask("run", "explain", shop.run("load", 3)), "repair") == {"load 2", "load 3"}


@case
def plan_with_a_tick_that_is_not_selected(shop: Shop) -> None:
    failed_day(shop, needs_ticks="all")
    shop.apply("sums", "load", needs_ticks="all")
    plan = shop.ask("repair", "sums", "--dry-run")
    option = re.search(r"--include \S+@[\d-]+", plan.out + plan.err)
    assert option is not None, plan
    assert shop.typed(f"prime repair {shop.folder.parent.name}/sums {option[0]}", "repair") == BOTH


@case
def alert_about_a_problem(shop: Shop) -> None:
    failed_day(shop)  # before the subscription, because a message before day 3 would lack `--older`
    with taking() as endpoint:
        endpoint.opened.set()
        shop.apply("load", webhook=[{"on": "problem", "endpoints": [{"url": f"{endpoint.url}/one"}]}])
        (body,) = until(lambda: list(endpoint.bodies.values()), "the problem is announced")
    assert shop.typed(body["problem"]["command"], "repair") == BOTH


@pytest.mark.parametrize("suggestion", CASES, ids=lambda function: function.__name__)
def test_a_suggested_command_has_its_effect(
    suggestion: Case, applied: Prime, folder: Path, agent: AgentProcess
) -> None:
    shop = Shop(applied, folder, agent.url)
    suggestion(shop)
    assert shop.ask("problems", "--check").code == 0
