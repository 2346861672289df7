"""What refusals, notes and causes tell an operator who wants the data back."""

from __future__ import annotations

import json
from datetime import datetime
from pathlib import Path
from typing import Any
from unittest import mock

import pytest

from agent.days.problems.report import closed_remedies
from agent.days.problems.scopes import ALL_JOBS
from agent.days.problems.survey.causes import Cause
from agent.days.problems.wait_notes import absence_notes
from agent.errors import Refusal
from agent.runtable import commands as c
from agent.runtable.rows.tick_rows import Span, TickState
from agent.runtable.ticks import tick_record
from agent.service.auth.reach import UNLIMITED, Reach
from agent.util.pacing import paced
from agent.util.timestamps import milliseconds
from tests.api.harness import AGENT, in_loop
from tests.api.incidents import problems
from tests.api.repairing import BAD, LATEST, PLANS, Warehouse, day, dismiss, hook, job, named, settle, warehouse

pytestmark = pytest.mark.system


RUNS = "/api/v1/runs"


@in_loop
async def test_the_refusals_of_other_ways_to_run_again_name_the_repair(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        agent = house.agent
        await settle(house, job("load"), job("slow"), ticks=2)
        done = (await house.run("load"))["id"]
        house.slow = {"slow"}
        going = (await agent.ok("POST", "/api/v1/projects/p/jobs/slow/runs", {}))["run"]["id"]
        replay = (await agent.ok("POST", "/api/v1/replays", {"project": "p", "job": "load", "start": day(1)}))["replay"]
        await agent.ok("GET", f"/api/v1/replays/{replay['id']}/wait")
        new = (await house.run("load"))["id"]
        for path, sent, code in (
            (f"{RUNS}/{done}/retry", {}, "run_replaced"),
            (f"{RUNS}/{new}/retry", {}, "nothing_to_retry"),
            (f"{RUNS}/{new}/retry", {"latest": True}, "nothing_to_retry"),
            (f"{RUNS}/{new}/clear", {"only_failed": True}, "nothing_to_clear"),
            (f"{RUNS}/{going}/retry", {}, "run_not_final"),
            (f"{RUNS}/{going}/clear", {}, "not_final"),
            ("/api/v1/projects/p/jobs/load/clear", {"start": day(1), "only_failed": True}, "nothing_to_clear"),
            (f"/api/v1/replays/{replay['id']}/resume", {}, "nothing_to_resume"),
        ):
            _status, refusal = await agent.call("POST", path, sent)
            assert (refusal["code"], "repair" in refusal["detail"]) == (code, True)


@pytest.mark.parametrize("sent", [{}, {"downstream": True}])
@in_loop
async def test_a_retry_names_latest_only_if_the_applied_job_differs(tmp_path: Path, sent: dict[str, bool]) -> None:
    async with warehouse(tmp_path) as house:
        await settle(house, job("load", query="broken"), ticks=1)
        await house.apply(job("load", query="broken"))
        assert (await house.act("load", "retry", 1, **sent))["notes"] == []
        await house.apply(job("load"))
        for action, body in (("retry", sent), ("clear", {})):
            (note,) = (await house.act("load", action, 1, **body))["notes"]
            assert "--latest" in note
        with mock.patch.object(
            house.agent.service.run_specs, "differs", side_effect=Refusal("gone", "it is gone", 410)
        ):
            (note,) = (await house.act("load", "retry"))["notes"]
        assert note.endswith("cannot be compared with the current one: it is gone")
        assert (await house.act("load", "retry", latest=True))["notes"] == []


@pytest.mark.parametrize("on_failure", ["wait", "fail"])
@pytest.mark.parametrize("latest", [False, True])
@in_loop
async def test_a_retry_below_a_failed_tick_names_its_repair(tmp_path: Path, on_failure: str, *, latest: bool) -> None:
    async with warehouse(tmp_path) as house:
        below = job("report", {"job": "facts", "on_failure": on_failure})
        await house.begin(
            job("load", query="broken"), job("facts", {"job": "load", "on_failure": "fail"}), below, ticks=3
        )
        rows = house.agent.replica.table.rows
        await house.agent.until(lambda: len(rows.finished) == (2 if on_failure == "wait" else 3))
        if on_failure == "wait":
            await house.act("report", "cancel")
        (note,) = (await house.act("report", "retry", latest=latest))["notes"]
        assert f"`{(await problems(house.agent))['problems'][0]['command']}`" in note


def follower(name: str, of: str) -> dict[str, Any]:
    return job(name) | {"schedule": {"start_date": "2024-01-01", "after": of}}


@pytest.mark.parametrize("most", [1, 10])
@in_loop
async def test_the_command_for_dismissed_roots_names_each_with_the_options_that_it_needs(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, most: int
) -> None:
    monkeypatch.setattr(closed_remedies, "DISMISSED_MAX", most)
    async with warehouse(tmp_path) as house:
        house.down = {"load 1", "load 2"}
        await house.begin(job("load", days=3), job("report", "load", days=3), ticks=6)
        await house.agent.until(lambda: len(house.agent.replica.table.rows.finished) == 4)
        await house.apply(job("load", days=3, behavior={}))  # now only its window says that it needs all ticks
        await dismiss(house, "load")
        (problem,) = (await problems(house.agent))["problems"]
        days = (1, 2)[:most]
        assert problem["command"] == " ".join(
            ("prime repair --older", *(f"--include p/load@2024-01-{n:02}" for n in days))
        )
        house.down.clear()
        await house.repair(ticks=[named("load", number) for number in days], older=True)
        assert await house.wrong() == (2 - len(days), 0)


@in_loop
async def test_the_command_for_dismissed_ticks_without_runs_names_them(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.down = {"load"}
        await house.begin(job("load", days=2), follower("copy", "load"), ticks=2)
        house.down.clear()
        await house.repair(**{"except": ["copy"]})
        await dismiss(house, "copy")
        await house.apply(job("report", "copy", days=2, behavior={"max_active_runs": 2}))
        sent = {"project": "p", "job": "report", "start": day(1), "end": day(2), "parallel": 2}
        await house.agent.ok("POST", "/api/v1/replays", sent | {"check_dependencies": True})
        await house.agent.until(lambda: len(house.agent.replica.table.rows.runs) == 2)
        (problem,) = (await problems(house.agent))["problems"]
        assert problem["command"] == "prime repair --include p/copy@2024-01-01 --include p/copy@2024-01-02"


@in_loop
async def test_a_cause_does_not_blame_a_tick_that_has_succeeded_since_or_the_cluster(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.down = {"load"}
        strict = job("strict", {"job": "load", "on_failure": "fail"})
        await settle(house, job("load"), follower("copy", "load"), follower("last", "copy"), strict, ticks=2)
        house.down.clear()
        await house.repair(**{"except": ["copy", "strict"]})
        missed, ended = (await problems(house.agent))["problems"]
        assert (missed["root_jobs"], missed["why"]) == (2, Cause.NOT_FOLLOWED.text)
        assert f"dismiss --problem {missed['id']}" in missed["command_advice"][-1]
        assert ended["why"].startswith(Cause.FREED.text)
        assert (missed["id"], ended["id"]) == ("f05094e9", "93309902")  # as released, whatever their words are now


@in_loop
async def test_staleness_reaches_the_jobs_that_only_run_after_a_job(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        await settle(house, job("load", days=2), follower("copy", "load"), follower("last", "copy"), ticks=6)
        await house.act("load", "clear", 1)
        assert await house.wrong() == (0, 2)
        assert await house.plan(stale=True) == (["copy 1", "last 1"], {})


@in_loop
async def test_runs_that_wait_for_a_silent_or_lost_agent_are_noted(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        agent, table = house.agent, house.agent.replica.table
        await settle(house, job("load"), job("other"), ticks=2)
        house.slow = {"load"}
        run_id = (await agent.ok("POST", "/api/v1/projects/p/jobs/load/runs", {}))["run"]["id"]
        await agent.running(run_id)
        assert (await problems(agent))["notes"] == []
        (note,) = await paced(absence_notes(table, {AGENT}, ALL_JOBS, UNLIMITED))
        assert run_id in note
        assert await paced(absence_notes(table, {AGENT}, ALL_JOBS, Reach(projects=frozenset("q")))) == []

        await agent.replica.propose(c.AgentLost(agent.replica.clock_ms(), AGENT, 1))
        found = await problems(agent)
        (note,) = found["notes"]
        assert (found["open_ticks"], AGENT in note, run_id in note) == (0, True, True)
        assert (await problems(agent, "job=other"))["notes"] == []


@in_loop
async def test_a_problem_names_the_input_that_has_failed_after_its_run(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.down = {"core 1"}
        await settle(house, job("load", days=2), job("core", "load", days=2), ticks=4)
        await house.act("load", "mark", **BAD)
        (core,) = (each for each in (await problems(house.agent))["problems"] if each["roots"][0]["job"] == "core")
        assert core["advice"][-1] == "its input from load failed later; repair that first"

        await dismiss(house, "load")
        (core,) = (await problems(house.agent))["problems"]
        assert core["command"] == f"prime repair --problem {core['id']} --stale --include p/load@2024-01-01"
        assert [(one["job"], one["first"], one["closed"]) for one in core["dismissed_inputs"]] == [
            ("load", day(1), True)
        ]
        (left,) = (await house.agent.ok("POST", PLANS, {}))["plan"]["left_out"]
        assert "was dismissed; add --include p/load@2024-01-01" in left["why"]
        house.down.clear()
        await house.repair(problems=[core["id"]], stale=True, ticks=[named("load", 1)])
        assert (house.written, await house.wrong()) == (["load 1 v1", "core 1 v1"], (0, 0))


@in_loop
async def test_the_command_of_a_problem_includes_its_dismissed_past(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.down = {"sums 2"}
        await settle(house, job("sums", days=2, behavior={"catch_up": True, "depends_on_past": True}), ticks=2)
        await house.act("sums", "mark", **BAD)
        await dismiss(house, "sums", until=day(1))
        (problem,) = (await problems(house.agent))["problems"]
        assert problem["command"].endswith(" --stale --include p/sums@2024-01-01")


@in_loop
async def test_a_run_that_gave_up_on_a_slow_input_is_not_called_free(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.slow = {"load"}
        await house.apply(job("load"), job("report", {"job": "load", "timeout": "1s"}))
        await house.agent.until(lambda: house.agent.replica.table.rows.finished)
        (problem,) = (await problems(house.agent))["problems"]
        assert problem["why_text"].startswith(Cause.GAVE_UP.text)
        await house.act("load", "mark", state="success", assume_stopped=True, reason="loaded by hand")
        (problem,) = (await problems(house.agent))["problems"]
        assert problem["why"].startswith(Cause.FREED.text)


@in_loop
async def test_the_command_for_a_run_leaves_out_other_projects_with_the_same_cause(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.down = {"load"}
        spec = {"path": "job.yaml", "yaml": json.dumps(job("load"))}
        await house.agent.ok("POST", "/api/v1/projects/q/namespaces/n/jobs", {"specs": [spec]})
        await settle(house, job("load"), ticks=2)
        (problem,) = (await problems(house.agent))["problems"]
        (run,) = (await house.agent.ok("GET", f"{RUNS}?project=q"))["runs"]
        (root,) = (await house.agent.ok("GET", f"{RUNS}/{run['id']}/explain"))["outlook"]["roots"]
        assert root["command"] == f"prime repair --problem {problem['id']} --project q"


@in_loop
async def test_a_problem_says_that_its_command_names_only_some_dismissed_inputs(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.down = {"core"}
        await settle(house, job("load", days=12), job("core", "load", days=12), ticks=24)
        for number in range(1, 13):
            await house.act("load", "mark", number, **BAD)
        await dismiss(house, "load")
        (found,) = (await problems(house.agent))["problems"]
        assert found["command"].endswith(" ".join(f"--include p/load@2024-01-{number:02}" for number in range(1, 11)))
        assert found["advice"][-1] == "the command covers the oldest 10; see `prime problems` for the rest"


@pytest.mark.parametrize(("needs", "loads"), [("latest", []), ("all", ["load 1 v1", "load 2 v1"])])
@in_loop
async def test_both_ways_out_of_waits_for_replaced_ticks_end_all_of_them(
    tmp_path: Path, needs: str, loads: list[str]
) -> None:
    async with warehouse(tmp_path) as house:
        house.down = {"load 1", "load 2"}
        rows, instant = house.agent.replica.table.rows, {"window": {"size": "0"}}
        await house.begin(job("load", days=3), job("report", "load", days=3), ticks=6)
        await house.agent.until(lambda: len(rows.finished) == 4)
        await house.apply(job("load", days=3, behavior={}, task=instant))
        (problem,) = (await problems(house.agent))["problems"]
        advice = "\n".join(problem["advice"])
        assert (f"`behavior.needs_ticks: {needs}`" in advice, "report" in advice) == (True, False)
        await house.apply(job("report", "load", days=3, behavior={}))  # now its old runs may replace new data
        assert "report" in (await problems(house.agent))["problems"][0]["advice"][0]
        for number in (1, 2):
            explained = await house.agent.ok("GET", f"{RUNS}/{(await house.run('report', number))['id']}/explain")
            (root,) = explained["outlook"]["roots"]
            assert (await house.run("load", number))["id"] in root["command"]
            assert "report" in root["advice"][0]

        house.down.clear()
        house.written.clear()
        await house.apply(job("load", days=3, behavior={"needs_ticks": needs}, task=instant))
        if loads:
            await house.repair(older=True)
        await house.agent.until(lambda: not rows.runs)
        assert (sorted(house.written), await house.wrong()) == ([*loads, "report 1 v1", "report 2 v1"], (0, 0))


@in_loop
async def test_the_remedy_for_a_closed_tick_names_the_closed_runs_that_it_would_start(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.down, rows = {"load 1"}, house.agent.replica.table.rows
        needs = {"report": ["load"], "board": ["load"], "mail": ["board"]}
        await house.begin(job("load", days=2), *(job(name, *needs[name], days=2) for name in needs), ticks=7)
        await house.agent.until(lambda: len(rows.finished) == 4)
        implied: dict[str, Any] = {"days": 2, "behavior": {}, "task": {"window": {"size": "0"}}}
        await house.apply(job("load", **implied), job("board", "load", **implied))
        await house.apply(job("mail", "board", days=2, behavior=LATEST))
        await house.agent.until(lambda: len(rows.finished) == 5)
        (problem,) = (await problems(house.agent))["problems"]
        assert [ticks["job"] for ticks in problem["blocks"]] == ["report"]
        assert [name for name in needs if name in problem["advice"][0]] == ["board", "mail"]


@pytest.mark.parametrize(("behavior", "estimated"), [({}, False), ({"needs_ticks": "all"}, True)])
@in_loop
async def test_a_tick_that_no_repair_runs_has_no_expected_end(
    tmp_path: Path, behavior: dict[str, Any], *, estimated: bool
) -> None:
    async with warehouse(tmp_path) as house:
        house.down, rows = {"load 1"}, house.agent.replica.table.rows
        await house.begin(job("load", days=4), job("report", "load", days=4), ticks=8)
        await house.agent.until(lambda: len(rows.finished) == 7)
        await house.apply(job("load", days=4, behavior=behavior, task={"window": {"size": "0"}}))
        (problem,) = (await problems(house.agent))["problems"]
        assert [bool(each[0]["expected_end"]) for each in (problem["roots"], problem["blocks"])] == [estimated] * 2


@in_loop
async def test_the_command_for_failed_hooks_of_a_catch_up_has_no_needless_option(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.down = {"load.mail"}
        await settle(house, job("load", days=2, hooks=[hook("mail", "post")]), ticks=2)
        await house.apply(job("load", days=2, hooks=[hook("mail", "post", "v2")]))
        (problem,) = (await problems(house.agent))["problems"]
        assert (problem["root_ticks"], problem["repair_options"]) == (2, [])


@in_loop
async def test_the_ticks_that_the_cancel_of_a_repair_has_ended_name_its_resume(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.down = {"load"}
        await settle(house, job("load", days=5), ticks=5)
        house.down, house.slow, rows = set(), {"load"}, house.agent.replica.table.rows
        repair = (await house.agent.ok("POST", "/api/v1/repairs", {}))["repair"]["id"]
        await house.agent.until(lambda: len(rows.runs) == 5)
        await house.agent.ok("POST", f"/api/v1/replays/{repair}/cancel", {})
        await house.rest()
        (problem,) = (await problems(house.agent))["problems"]
        assert f"`prime backfill resume {repair}`" in problem["advice"][-1]
        house.slow = set()
        await house.agent.ok("POST", f"/api/v1/replays/{repair}/resume", {})
        await house.rest()
        assert await house.wrong() == (0, 0)


@pytest.mark.parametrize(("behavior", "warned"), [(LATEST, True), ({}, True), ({"needs_ticks": "all"}, False)])
@in_loop
async def test_a_task_that_runs_again_after_a_later_tick_needs_older_or_gets_a_warning(
    tmp_path: Path, behavior: dict[str, Any], *, warned: bool
) -> None:
    async with warehouse(tmp_path) as house:

        async def warns(action: str, number: int, **sent: Any) -> bool:
            if warned and number == 1 and "instances" not in sent:
                route = f"{RUNS}/{(await house.run('load', number))['id']}/{action}"
                assert await house.agent.refused("POST", route, sent) == (409, "older_tick")
                sent["older"] = True
            notes = (await house.act("load", action, number, **sent))["notes"]
            await house.agent.until(lambda: not house.agent.replica.table.rows.runs)
            return any("later day" in note for note in notes)

        house.down, hooks = {"load 1"}, [hook("mail", "post")]
        await settle(house, job("load", days=2, hooks=hooks), ticks=2)
        await house.apply(job("load", days=2, hooks=hooks, behavior=behavior))
        assert (await warns("retry", 1), await warns("retry", 1, downstream=True)) == (warned, warned)
        house.down.clear()
        assert (await warns("retry", 1, latest=True), await warns("clear", 1)) == (warned, warned)
        assert (await warns("clear", 1, instances=["mail"]), await warns("clear", 2)) == (False, False)


@in_loop
async def test_a_success_is_explained_with_its_staleness_and_the_open_ticks_of_its_job(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:

        async def outlook(name: str, number: int) -> Any:
            await problems(house.agent)
            return (await house.agent.ok("GET", f"{RUNS}/{(await house.run(name, number))['id']}/explain"))["outlook"]

        await settle(house, job("load", days=2), job("core", "load", days=2), follower("mail", "core"), ticks=6)
        await house.act("load", "mark", 1, **BAD)
        (stale,) = (await problems(house.agent))["stale"]
        for name in ("core", "mail"):
            (root,) = (await outlook(name, 1))["roots"]
            assert (root["ticks"]["kind"], root["problem"], root["command"]) == ("stale", stale["id"], stale["command"])
        assert await outlook("core", 2) is None
        assert (await outlook("load", 2))["other_open_ticks"]["count"] == 1
        assert (await problems(house.agent, "job=core"))["stale"][0]["command"].startswith("prime repair p/core p/load")
        await house.repair(problems=[stale["id"]], stale=True)
        assert house.written == ["load 1 v1", "core 1 v1", "mail 1 v1"]
        assert (await outlook("load", 2), await outlook("mail", 1)) == (None, None)


@in_loop
async def test_the_problem_with_the_next_deadline_comes_first_also_in_a_cut_list(tmp_path: Path) -> None:
    def failing(name: str, code: int, days: int) -> dict[str, Any]:
        return job(name, days=days, task={"config": {"IMAGE": "none", "QUERY": "v1", "MOCK_EXIT_CODE": str(code)}})

    def report(above: str, **config: str) -> dict[str, Any]:
        notify = [{"on": "sla_miss", "config": config, "channels": ["slack://#data"]}]
        return job(f"{above}-report", above, behavior={"catch_up": True, "notify": notify})

    async with warehouse(tmp_path) as house:
        names = ["soon", "later", "passed", "none"]  # by size, the order would be the reverse
        roots = [failing(name, place, place + 1) for place, name in enumerate(names, 1)]
        reports = report("soon", duration="1h"), report("later", duration="5h"), report("passed", by="02:00")
        await house.begin(*roots, *reports, job("plain", "none"), ticks=18)
        await house.agent.until(lambda: len(house.agent.replica.table.rows.finished) == 14)
        for limit in (4, 3):
            found = (await problems(house.agent, f"limit={limit}"))["problems"]
            assert [problem["roots"][0]["job"] for problem in found] == names[:limit]


@in_loop
async def test_the_hints_for_the_runs_of_a_renamed_job_have_its_present_name(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        await settle(house, job("load", days=2), ticks=2)
        bad, good = [(await house.run("load", number))["id"] for number in (1, 2)]
        await house.agent.ok("POST", "/api/v1/projects/p/jobs/load/rename", {"name": "ingest"})
        assert "prime repair ingest " in (await house.agent.ok("POST", f"{RUNS}/{bad}/mark", BAD))["notes"][0]
        await problems(house.agent)
        assert (await house.agent.ok("GET", f"{RUNS}/{good}/explain"))["outlook"]["other_open_ticks"]["job"] == "ingest"


@in_loop
async def test_a_job_that_needs_all_ticks_needs_no_older_before_its_first_success(tmp_path: Path) -> None:
    async with warehouse(tmp_path) as house:
        house.down, house.slow = {"load 1"}, {"load 2"}
        await house.apply(job("load", days=2))
        await house.agent.until(lambda: house.written and house.agent.replica.table.rows.finished)
        (problem,) = (await problems(house.agent))["problems"]
        assert problem["repair_options"] == []


async def advice_for(house: Warehouse, state: TickState, days: int) -> str:
    """The notes of a problem whose ticks have this state."""
    house.down = {"load"}
    await settle(house, job("load", days=days), ticks=days)
    house.down.clear()
    through_ms = milliseconds(datetime.fromisoformat(day(days)))
    tick_record.put(house.agent.replica.table, "p/load", Span(0, through_ms, state))
    (problem,) = (await problems(house.agent))["problems"]
    return "\n".join(problem["advice"])


@pytest.mark.parametrize(
    ("state", "days", "said", "unsaid"),
    [
        (TickState.LOST, 1, "may still be", "run import"),
        (TickState.LOST, 5, "may still be", "prime backfill"),
        (TickState.CANCELLED, 1, "mark it", "may still be"),
        (TickState.CANCELLED_AFTER_TASK, 5, "only if you select them", "prime backfill"),
        (TickState.RESTORED, 1, "prime run import load --project p --day 2024-01-01 --state success", "mark it"),
        (TickState.RESTORED, 5, "prime backfill p/load --from 2024-01-01 --to 2024-01-05 --again", "may still be"),
    ],
)
@in_loop
async def test_ticks_that_must_be_named_get_the_advice_for_their_state(
    tmp_path: Path, state: TickState, days: int, said: str, unsaid: str
) -> None:
    async with warehouse(tmp_path) as house:
        advice = await advice_for(house, state, days)
        assert (said in advice, unsaid in advice) == (True, False)


@pytest.mark.parametrize(
    ("state", "again"),
    [(TickState.RESTORED, True), (TickState.LATE, True), (TickState.OUTAGE, False), (TickState.DISABLED, False)],
)
@in_loop
async def test_the_backfill_of_a_hint_runs_days_that_got_no_run(tmp_path: Path, state: TickState, again: bool) -> None:
    async with warehouse(tmp_path) as house:
        await house.apply(job("load", days=3, behavior={}))
        await house.repair(project="p", jobs=["load"], backfill={"from": "2024-01-03", "to": "2024-01-03"})
        through_ms = milliseconds(datetime.fromisoformat(day(2)))
        tick_record.put(house.agent.replica.table, "p/load", Span(0, through_ms, state))
        days = {"from": "2024-01-01", "to": "2024-01-02", "again": again}
        assert await house.plan(project="p", jobs=["load"], backfill=days, older=True) == (["load 1", "load 2"], {})
