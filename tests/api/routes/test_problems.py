"""Problems: open ticks by their cause, the same in the list, the overview, `run explain` and the metric."""

from __future__ import annotations

import asyncio
import math
from datetime import datetime
from pathlib import Path
from typing import Any

import pytest
from prometheus_client.parser import text_string_to_metric_families

from agent.days.problems.freshness import consistent_read
from agent.days.problems.report import reports
from tests.api.harness import Prime, in_loop, job_yaml, prime
from tests.api.incidents import TICKS, after, apply, fails_on, problems, run_of, settled, start_schedules

DISMISS = "/api/v1/problems/dismiss"
OVERVIEW = "/api/v1/overview?consistent=true"
DUE = 'behavior: {catch_up: true, notify: [{on: sla_miss, config: {by: "02:00"}, channels: ["slack://#data"]}]}\n'
COLUMN = 'ERROR: column "amount" does not exist'


def jobs_of(entries: list[Any]) -> dict[str, tuple[str, int]]:
    return {entry["job"]: (entry["kind"], entry["count"]) for entry in entries}


async def open_by_metric(agent: Prime) -> dict[str, float]:
    async with agent.client.get("/metrics") as response:
        families = text_string_to_metric_families(await response.text())
    samples = (sample for family in families if family.name == "prime_ticks_open" for sample in family.samples)
    return {sample.labels["kind"]: sample.value for sample in samples if sample.value}


async def late_report(agent: Prime) -> None:
    """The last tick of `load` has failed. `facts` and `report` wait, and `strict` and `last` have given up."""
    await apply(agent, "load", MOCK_EXIT_CODE=fails_on(5), MOCK_ERRORS=f"rows\n{COLUMN}\n")
    await apply(agent, "facts", after("load"))
    await apply(agent, "report", after("facts"), DUE, ns="reports")
    await apply(agent, "strict", after("load", more=", on_failure: fail"))
    await apply(agent, "last", after("strict", more=", on_failure: fail"))
    start_schedules(agent)
    await settled(agent)


@in_loop
async def test_waits_and_ended_runs_lead_to_one_root_in_every_view(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        assert (await problems(agent))["problems"] == []
        await late_report(agent)
        await agent.replica.history_settled()
        found = await problems(agent)
        (problem,) = found["problems"]
        assert (found["open_ticks"], found["open_jobs"]) == (5, 5)
        assert (problem["kind"], problem["why"], problem["output"]) == ("failed", "exit code 2", COLUMN)
        assert jobs_of(problem["roots"]) == {"load": ("failed", 1)}
        waiting, ended = ("blocked", 1), ("upstream_failed", 1)
        assert jobs_of(problem["blocks"]) == {"facts": waiting, "report": waiting, "strict": ended, "last": ended}
        (deadline,) = problem["deadlines"]
        assert (deadline["job"], deadline["due"], deadline["passed"]) == ("report", "2024-01-05T02:00:00Z", True)
        assert deadline["if_repaired"]
        assert problem["command"] == f"prime repair --problem {problem['id']}"
        assert problem["changed_jobs"] == 0

        for job in ("load", "report", "last"):
            run = await run_of(agent, job, TICKS[-1])
            outlook = (await agent.ok("GET", f"/api/v1/runs/{run['id']}/explain"))["outlook"]
            (root,) = outlook["roots"]
            assert (root["ticks"]["job"], root["output"], root["problem"]) == ("load", COLUMN, problem["id"])
            assert outlook["if_repaired"] == (job == "report")
        overview = await agent.ok("GET", OVERVIEW)
        attention = {trouble["job"]: trouble for trouble in overview["attention"]}
        assert (overview["open_ticks"], overview["attention_count"]) == (5, 5)
        assert sorted(attention["load"]["blocks"]) == ["facts", "last", "report", "strict"]
        assert attention["report"]["output"] == COLUMN
        assert await open_by_metric(agent) == {"failed": 1, "blocked": 2, "upstream_failed": 2}
        selected = await agent.service.problems.select([problem["id"]])
        assert selected == (await agent.service.problems.match("Column")).ticks
        assert len(selected) == 5

        await apply(agent, "load", MOCK_EXIT_CODE=fails_on(5), MOCK_ERRORS=f"rows\n{COLUMN}\n")
        assert (await problems(agent))["problems"][0]["changed_jobs"] == 0
        await apply(agent, "load")
        assert (await problems(agent))["problems"][0]["roots"][0]["changed"]


@in_loop
async def test_a_filter_selects_the_problems_that_hold_up_its_jobs(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await apply(agent, "other", MOCK_EXIT_CODE=fails_on(5, code=3))
        await late_report(agent)
        assert (await problems(agent))["problem_count"] == 2
        for query in ("job=report", "namespace=reports", "project=p&job=last"):
            found = await problems(agent, query)
            assert (found["open_ticks"], [one["roots"][0]["job"] for one in found["problems"]]) == (1, ["load"])
        cut = await problems(agent, "limit=1")
        assert (cut["problem_count"], [one["roots"][0]["job"] for one in cut["problems"]]) == (2, ["load"])
        for name in ("project", "namespace", "job", "problem"):
            assert await agent.refused("GET", f"/api/v1/problems?{name}=typo") == (404, f"unknown_{name}")


@in_loop
async def test_one_outage_is_one_problem_and_no_later_success_recovers_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(reports, "LISTED", 2)
    async with prime(tmp_path) as agent:
        for number, name in enumerate(("orders", "items", "rates")):
            line = f"{{{{ .DEND }}}} loading {name}: connection to 10.0.0.{number}:5432 refused"
            await apply(agent, name, MOCK_EXIT_CODE=fails_on(2, 3), MOCK_ERRORS=line)
        lines = f'{{{{ if eq (.DEND | Date) "2024-01-03" }}}}{COLUMN}{{{{ else }}}}disk full{{{{ end }}}}'
        await apply(agent, "stock", MOCK_EXIT_CODE=fails_on(3, 4), MOCK_ERRORS=lines)
        start_schedules(agent)
        await settled(agent)
        outage, *others = (await problems(agent))["problems"]
        assert (outage["root_jobs"], outage["root_ticks"], len(outage["roots"])) == (3, 6, 2)
        assert outage["since"] == TICKS[0]
        assert {one["output"] for one in others} == {COLUMN, "disk full"}
        assert len((await problems(agent, f"problem={outage['id']}"))["problems"][0]["roots"]) == 3
        overview = await agent.ok("GET", OVERVIEW)
        assert (overview["counts"], {one["recovered"] for one in overview["failures"]}) == ({"failed": 4}, {False})

        done = await agent.ok("POST", DISMISS, {"problems": [outage["id"]], "reason": "no data then"})
        assert (done["ticks"], done["jobs"]) == (6, 3)
        assert (await problems(agent))["open_ticks"] == 2
        period = {"project": "p", "jobs": ["stock"], "since": TICKS[2], "until": TICKS[2], "reason": "by hand"}
        assert (await agent.ok("POST", DISMISS, {**period, "dry_run": True}))["ticks"] == 1
        assert (await problems(agent))["open_ticks"] == 2
        await agent.ok("POST", DISMISS, period)
        assert [one["output"] for one in (await problems(agent))["problems"]] == [COLUMN]
        overview = await agent.ok("GET", OVERVIEW)
        assert [one["job"] for one in overview["attention"]] == ["stock"]
        failures = {(one["job"] == "stock", one["recovered"], one["dismissed"]) for one in overview["failures"]}
        assert failures == {(True, False, False), (False, False, True)}


@in_loop
async def test_older_ticks_of_a_long_range_share_the_cause_of_a_newer_one(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("agent.days.problems.survey.survey.APART_MAX", 1)
    async with prime(tmp_path) as agent:
        await apply(agent, "load", MOCK_EXIT_CODE="2", MOCK_ERRORS=COLUMN)
        start_schedules(agent)
        await settled(agent)
        (problem,) = (await problems(agent))["problems"]
        assert (problem["root_ticks"], problem["since"], problem["why"]) == (4, TICKS[0], "exit code 2")
        assert agent.service.problems.endings.count == 2
        assert problem["roots"][0]["expected_end"] is None  # it has never succeeded


@in_loop
async def test_a_dismissed_tick_is_still_the_cause_of_what_it_blocks(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await late_report(agent)
        done = await agent.ok("POST", DISMISS, {"project": "p", "jobs": ["load"], "reason": "no data"})
        assert (done["ticks"], done["still_blocked"]) == (1, 4)
        found = await problems(agent)
        (problem,) = found["problems"]
        assert (found["open_ticks"], problem["output"], problem["repairable"]) == (4, COLUMN, False)
        assert [(root["job"], root["closed"]) for root in problem["roots"]] == [("load", True)]
        done = await agent.ok("POST", DISMISS, {"problems": [problem["id"]], "reason": "nobody reads it"})
        assert (done["ticks"], done["unfinished"], done["still_blocked"]) == (4, 2, 0)
        assert (await agent.ok("GET", OVERVIEW))["attention_count"] == 0
        report = await run_of(agent, "report", TICKS[-1])
        (root,) = (await agent.ok("GET", f"/api/v1/runs/{report['id']}/explain"))["outlook"]["roots"]
        assert (root["ticks"]["job"], root["ticks"]["closed"]) == ("load", True)


@in_loop
async def test_dismissing_a_problem_leaves_what_another_one_holds_up(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await apply(agent, "orders", MOCK_EXIT_CODE=fails_on(5))
        await apply(agent, "rates", MOCK_EXIT_CODE=fails_on(5, code=3))
        await apply(agent, "facts", after("orders", "rates"))
        start_schedules(agent)
        await settled(agent)
        first, second = (await problems(agent))["problems"]
        assert jobs_of(first["blocks"]) == jobs_of(second["blocks"]) == {"facts": ("blocked", 1)}
        done = await agent.ok("POST", DISMISS, {"problems": [first["id"]], "reason": "no data"})
        assert (done["ticks"], done["still_blocked"]) == (1, 1)


@in_loop
async def test_a_dismissal_needs_a_reason_a_selection_and_the_newest_results(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await apply(agent, "load", MOCK_EXIT_CODE=fails_on(5))
        start_schedules(agent)
        await settled(agent)
        seen = await problems(agent)
        good = {"project": "p", "jobs": ["load"], "reason": "no data"}
        for wrong in ({"reason": " "}, {"jobs": []}, {"problems": ["x"]}, {"since": TICKS[1], "until": TICKS[0]}):
            assert await agent.refused("POST", DISMISS, good | wrong) == (422, "invalid")
        assert await agent.refused("POST", DISMISS, good | {"jobs": ["lod"]}) == (404, "unknown_job")
        run = await run_of(agent, "load", TICKS[-1])
        await agent.ok("POST", f"/api/v1/runs/{run['id']}/retry", {})
        await agent.ended(run["id"])
        assert await agent.refused("POST", DISMISS, good | {"seen": seen["index"]}) == (409, "new_result")
        assert (await problems(agent))["open_ticks"] == 1


@in_loop
async def test_an_overdue_report_leads_to_the_run_that_takes_its_time_and_then_to_its_cancel(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        slow = '{{ if eq (.DEND | Date) "2024-01-05" }}gate{{ else }}0{{ end }}'
        await apply(agent, "load", MOCK_DURATION_MS=slow)
        await apply(agent, "report", after("load"), DUE)
        start_schedules(agent)
        rows = agent.replica.table.rows
        await agent.until(lambda: len(rows.finished) == 6 and len(rows.runs) == 2)
        load = await run_of(agent, "load", TICKS[-1])
        await agent.running(load["id"])
        await agent.replica.history_settled()
        (problem,) = (await problems(agent))["problems"]
        assert (jobs_of(problem["roots"]), problem["command"]) == ({"load": ("unfinished", 1)}, "")
        assert jobs_of(problem["blocks"]) == {"report": ("overdue", 1)}
        ends = [datetime.fromisoformat(one[0]["expected_end"]) for one in (problem["roots"], problem["blocks"])]
        assert ends == sorted(ends)
        assert not problem["deadlines"][0]["if_repaired"]
        assert [(one["job"], one["kind"]) for one in (await agent.ok("GET", OVERVIEW))["attention"]] == [
            ("report", "late")
        ]

        await agent.ok("POST", f"/api/v1/runs/{load['id']}/cancel", {"reason": "wrong input"})
        await agent.ended(load["id"])
        (problem,) = (await problems(agent))["problems"]
        assert (problem["kind"], problem["why"].endswith("wrong input")) == ("cancelled", True)
        assert problem["command"].endswith("--include p/load@2024-01-04")


@in_loop
async def test_beside_agents_of_an_old_release_problems_are_refused_and_the_overview_works(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await apply(agent, "load", MOCK_EXIT_CODE=fails_on(5), MOCK_ERRORS=COLUMN)
        await apply(agent, "report", after("load"))
        start_schedules(agent)
        rows = agent.replica.table.rows
        await agent.until(lambda: len(rows.finished) == 7 and len(rows.runs) == 1)
        rows.level = 3
        assert await agent.refused("GET", "/api/v1/problems") == (409, "feature_level")
        sent = {"project": "p", "jobs": ["load"], "reason": "no data"}
        assert await agent.refused("POST", DISMISS, sent) == (409, "feature_level")
        attention = (await agent.ok("GET", OVERVIEW))["attention"]
        assert [(one["job"], one["output"]) for one in attention] == [("load", COLUMN)]
        assert (await agent.ok("GET", f"/api/v1/runs/{attention[0]['run']}/explain"))["outlook"] is None
        assert await open_by_metric(agent) == {}


@in_loop
async def test_stale_ticks_are_shown_apart_and_dismissed_from_their_root(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await apply(agent, "load")
        await apply(agent, "facts", after("load"))
        await apply(agent, "report", after("facts"))
        start_schedules(agent)
        await settled(agent)
        await agent.until(lambda: not agent.replica.table.rows.runs)
        for tick in TICKS[1:3]:
            run = await run_of(agent, "load", tick)
            await agent.ok("POST", f"/api/v1/runs/{run['id']}/clear", {"instances": ["container"]})
            await agent.ended(run["id"])
        found = await problems(agent)
        (stale,) = found["stale"]
        assert (found["open_ticks"], found["stale_ticks"], stale["job"]) == (0, 4, "load")
        assert jobs_of(stale["ticks"]) == {"facts": ("stale", 2), "report": ("stale", 2)}
        assert set(await agent.service.problems.select([stale["id"]])) == {("p", "facts"), ("p", "report")}
        assert (await agent.ok("GET", OVERVIEW))["attention_count"] == 0
        one_day = {"project": "p", "jobs": ["load"], "stale": True, "since": TICKS[1], "until": TICKS[1]}
        assert (await agent.ok("POST", DISMISS, {**one_day, "reason": "the same rows"}))["ticks"] == 2
        assert {one["first"] for one in (await problems(agent))["stale"][0]["ticks"]} == {TICKS[2]}
        await agent.ok("POST", DISMISS, {"problems": [stale["id"]], "reason": "the same rows"})
        assert (await problems(agent))["stale"] == []


@in_loop
async def test_ticks_that_a_schedule_cannot_catch_up_with_are_blocked_too(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await apply(agent, "load", MOCK_EXIT_CODE=fails_on(2))
        await apply(agent, "facts", after("load"), "behavior: {catch_up: true, depends_on_past: true}\n")
        start_schedules(agent)
        rows = agent.replica.table.rows
        await agent.until(lambda: len(rows.finished) == 4 and len(rows.runs) == 1)
        found = await problems(agent)
        (problem,) = found["problems"]
        assert (found["open_ticks"], jobs_of(problem["blocks"])) == (5, {"facts": ("blocked", 4)})
        await apply(agent, "facts", after("load"), "behavior: {catch_up: false, depends_on_past: true}\n")
        assert (await problems(agent))["open_ticks"] == 5  # the schedule still has to catch up with its old ticks


@pytest.mark.parametrize(("rule", "blocked"), [("all_success", {"model", "report", "copy"}), ("all_done", {"model"})])
@in_loop
async def test_ticks_behind_a_stopped_catch_up_are_below_the_later_failures_too(
    tmp_path: Path, rule: str, blocked: set[str]
) -> None:
    async with prime(tmp_path) as agent:
        codes = fails_on(2, code=1).replace("}}0{{", "}}" + fails_on(4) + "{{")
        await apply(agent, "load", MOCK_EXIT_CODE=codes)
        await apply(agent, "model", after("load"))
        await apply(agent, "report", after("model", more=f", trigger_rule: {rule}"), DUE)
        text = job_yaml("copy") + "schedule: {after: report}\nbehavior: {needs_ticks: all}\n"
        await agent.ok("POST", "/api/v1/projects/p/namespaces/n/jobs", {"specs": [{"path": "job.yaml", "yaml": text}]})
        start_schedules(agent)
        rows = agent.replica.table.rows
        await agent.until(lambda: len(rows.finished) == 6 and len(rows.runs) == 3)
        (later,) = [one for one in (await problems(agent))["problems"] if one["since"] == TICKS[2]]
        assert jobs_of(later["blocks"]).keys() == blocked
        assert [one["job"] for one in later["deadlines"]] == ["report"] * ("report" in blocked)
        assert (await problems(agent, "job=report"))["problem_count"] == 1 + ("report" in blocked)


@in_loop
async def test_the_last_tick_of_a_blocked_catch_up_is_no_lag_of_the_schedules(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await apply(agent, "load", MOCK_EXIT_CODE=fails_on(4))
        await apply(agent, "facts", after("load"), "behavior: {catch_up: true, depends_on_past: true}\n")
        start_schedules(agent)
        rows = agent.replica.table.rows
        await agent.until(lambda: len(rows.finished) == 6 and len(rows.runs) == 1)
        async with agent.client.get("/metrics") as response:
            assert "prime_schedule_lag_seconds 0.0\n" in await response.text()


async def repaired(agent: Prime, problem: Any) -> Any:
    """Repair a problem as its command says. Return the problems afterwards."""
    sent = {"problems": [problem["id"]], **dict.fromkeys(problem["repair_options"], True)}
    started = (await agent.ok("POST", "/api/v1/repairs", sent))["repair"]
    assert (await agent.ok("GET", f"/api/v1/repairs/{started['id']}/wait"))["repair"]["state"] == "success"
    return await problems(agent)


@in_loop
async def test_a_problem_under_repair_stays_open_and_offers_no_second_repair(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await late_report(agent)
        (problem,) = (await problems(agent))["problems"]
        await apply(agent, "load", MOCK_DURATION_MS="gate")
        started = (await agent.ok("POST", "/api/v1/repairs", {"problems": [problem["id"]]}))["repair"]
        runs = agent.replica.table.rows.runs
        await agent.until(lambda: any(run.job == "load" for run in runs.values()))
        attempt = await agent.running((await run_of(agent, "load", TICKS[-1]))["id"])
        found = await problems(agent)
        (problem,) = found["problems"]
        assert (found["open_ticks"], problem["kind"], problem["command"]) == (5, "repairing", "")
        assert problem["replay"] == started["id"]
        agent.engine.release(attempt)
        await agent.ok("GET", f"/api/v1/repairs/{started['id']}/wait")
        assert (await problems(agent))["open_ticks"] == 0


@in_loop
async def test_the_command_for_bad_data_ends_its_open_and_stale_ticks(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await apply(agent, "load")
        await apply(agent, "report", after("load"))
        start_schedules(agent)
        await settled(agent)
        await agent.until(lambda: not agent.replica.table.rows.runs)
        run = await run_of(agent, "load", TICKS[1])
        await agent.ok("POST", f"/api/v1/runs/{run['id']}/mark", {"state": "failed", "reason": "half a file"})
        await apply(agent, "load", behavior="")  # now only its window says that it needs all ticks
        found = await problems(agent)
        (problem,) = found["problems"]
        assert (problem["why"].endswith("half a file"), found["stale_ticks"]) == (True, 1)
        assert problem["command"].endswith(" --older --stale")
        found = await repaired(agent, problem)
        assert (found["open_ticks"], found["stale_ticks"]) == (0, 0)


@in_loop
async def test_the_history_has_the_cause_of_a_tick_whose_run_the_table_has_forgotten(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await apply(agent, "load", MOCK_EXIT_CODE=fails_on(2), MOCK_ERRORS=COLUMN)
        start_schedules(agent)
        await settled(agent)
        await agent.replica.history_settled()
        run = await run_of(agent, "load", TICKS[0])
        agent.replica.table.forget_finished(run["id"])
        (problem,) = (await problems(agent))["problems"]
        assert (problem["output"], problem["roots"][0]["run"]) == (COLUMN, run["id"])


@pytest.mark.parametrize(("reads", "unread"), [(3, 2), (4, 0)])
@in_loop
async def test_a_list_that_cannot_wait_for_all_causes_waits_only_for_a_few(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, reads: int, unread: int
) -> None:
    monkeypatch.setattr("agent.days.problems.problems.READS_PARTIAL", 2)
    monkeypatch.setattr("agent.days.problems.survey.endings.AT_ONCE", 1)
    monkeypatch.setattr("agent.days.problems.survey.endings.PAUSE_S", 0)
    async with prime(tmp_path) as agent:
        await apply(agent, "load", MOCK_EXIT_CODE="2")
        start_schedules(agent)
        await agent.until(lambda: len(agent.replica.table.rows.finished) == len(TICKS))
        await agent.replica.history_settled()
        service = agent.service.problems

        async def slow_from_the_third(*_attempt: object) -> str:
            await asyncio.sleep(0 if service.endings.count < 2 else 60 if unread else 0.1)
            return COLUMN

        service.endings.read_output = slow_from_the_third
        assert (await service.survey(patience_s=30, reads=reads)).unread == unread


@in_loop
async def test_a_long_error_keeps_the_cause_at_its_end(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await apply(agent, "load", MOCK_EXIT_CODE=fails_on(5), MOCK_ERRORS=f"StepFailed{' in a pipe' * 50}: no cents")
        start_schedules(agent)
        await agent.until(lambda: len(agent.replica.table.rows.finished) == len(TICKS))
        (problem,) = (await problems(agent))["problems"]
        assert (problem["output"][:10], len(problem["output"]), problem["output"][-8:]) == (
            "StepFailed",
            300,
            "no cents",
        )


@in_loop
async def test_a_consistent_read_gets_no_kept_result_and_waits_for_causes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.undo()  # the patience that other tests get from `current_problems`
    monkeypatch.setattr("agent.days.problems.problems.KEPT_S", math.inf)
    monkeypatch.setattr("agent.days.problems.freshness.CONSISTENT_PATIENCE_S", 120)
    async with prime(tmp_path) as agent:
        await apply(agent, "load", MOCK_EXIT_CODE=fails_on(3))
        start_schedules(agent)
        await settled(agent)
        service = agent.service.problems
        with consistent_read(await service.newest_index()):
            survey = await service.survey(patience_s=0)
        assert (len(survey.groups), survey.unread) == (1, 0)

        kept = await service.census()
        await problems(agent)
        assert await service.census() is not kept
