"""Where users see the time that no run has covered: among the problems, with the tables, and on Days."""

from functools import partial

import msgspec
import pytest

from agent.cli.commands import problems as command
from agent.days.findings import Question
from agent.days.problems.scopes import Scope
from agent.runtable.rows.catalog_rows import Role
from agent.runtable.rows.grant_rows import Grant
from agent.service.auth.caller import Caller
from agent.service.auth.rights import Rights
from tests.days.project import accepting_gaps
from tests.days.row_project import DAILY, WEEKDAYS, WEEKLY, RowProject, day, story
from tests.days.warehouse.specs import PROJECT

pytestmark = pytest.mark.system


EVERY_NOON, MONDAY_NOON = "0 14 * * *", "0 14 * * MON"
WHOLE = {}  # a job without a window


async def apply(p):
    """Apply the jobs, each of which writes a table with its name."""
    for name, spec in p.specs.items():
        spec["writes"] = [f"w.{name}"]
    await p.apply()


async def listed(p, **query):
    return await p.api("listProblems", {"consistent": True, **query})


async def jobs_with_gaps(p, **query):
    return [entry["job"] for entry in (await listed(p, **query))["uncovered"]]


async def first_gap_days(p):
    tables = (await p.api("listTables"))["tables"]
    return {table["name"].rpartition(".")[2]: table["uncovered_day"] for table in tables}


async def cells(p, job):
    """Return the cells of a job by their day of March."""
    grid = await p.api("listDays", {"by": "data", "until": "2026-03-28", "days": 28, "names": job})
    (row,) = grid["jobs"]
    return dict(enumerate(row["cells"], start=1))


async def uncovered_days(p, job):
    return [number for number, cell in (await cells(p, job)).items() if cell["uncovered"]]


async def weekly_becomes_daily(p, zone="UTC"):
    """Leave Monday 16 to Wednesday 18 March without a tick of the job `load`, and go on to the next Monday."""
    p.job("load", WEEKLY, "1w", zone=zone)
    await apply(p)
    await p.until(day(19, 12))
    p.job("load", DAILY, "1d", zone=zone)
    if "copy" in p.specs:
        p.specs["copy"]["task"]["window"]["size"] = "1d"
    await apply(p)
    await p.until(day(23, 16))


@story
async def test_an_entry_has_the_cause_the_readers_and_the_commands_and_fails_only_strict(p):
    p.job("weekly", MONDAY_NOON, "1w", reads="load").job("other", DAILY, "1d")
    await weekly_becomes_daily(p)
    report = await listed(p)
    (entry,) = report["uncovered"]
    days = "--from 2026-03-16 --to 2026-03-18"
    assert entry.pop("remedy")["verb"] == "backfill"
    assert entry | {"why": ""} == {
        "project": PROJECT,
        "namespace": "n",
        "job": "load",
        "cause": "changed",
        "why": "",
        "gaps": [{"start": "2026-03-16T00:00:00Z", "end": "2026-03-19T00:00:00Z"}],
        "gap_count": 1,
        "zone": "UTC",
        "data": {"label": "2026-03-16..2026-03-18", "from": "2026-03-16", "to": "2026-03-18"},
        "readers": [f"{PROJECT}/weekly"],
        "command": f"prime backfill {PROJECT}/load {days}",
        "advice": [],
        "dismiss_command": f"prime problems dismiss {PROJECT}/load --uncovered {days} --reason TEXT",
        "members": [],
    }
    assert (report["uncovered_count"], report["counts"]["uncovered"], report["open_ticks"]) == (1, 1, 0)
    assert [(finding["kind"], finding["fails_check"]) for finding in report["findings"]] == [("uncovered", False)]
    assert await jobs_with_gaps(p, job="weekly") == ["load"]
    assert await jobs_with_gaps(p, job="other") == []

    assert await first_gap_days(p) == {"load": "2026-03-16", "weekly": "2026-03-16", "other": None}
    table = await p.api("showTable", {"name": "w.load", "project": PROJECT})
    assert (table["state"], table["uncovered_since"]) == ("complete", "2026-03-16T00:00:00Z")
    assert await uncovered_days(p, "load") == [16, 17, 18]

    await p.follow_advice()
    assert (await listed(p))["findings"] == []
    assert set((await first_gap_days(p)).values()) == {None}
    assert await uncovered_days(p, "load") == []
    assert [(await cells(p, "load"))[number]["state"] for number in range(15, 20)] == ["complete"] * 5


@story
async def test_chosen_days_narrow_an_entry_and_its_commands(p):
    await weekly_becomes_daily(p)
    (entry,) = (await listed(p, **{"from": "2026-03-18"}))["uncovered"]
    assert entry["gaps"] == [{"start": "2026-03-18T00:00:00Z", "end": "2026-03-19T00:00:00Z"}]
    assert entry["command"].endswith("--day 2026-03-18")
    assert await jobs_with_gaps(p, to="2026-03-15") == []
    assert await jobs_with_gaps(p, **{"from": "2026-03-19"}) == []


@story
async def test_a_gap_reaches_followers_and_readers_at_any_distance_also_through_a_rebuild(p):
    p.job("copy", "", "1w", reads="load").job("weekly", MONDAY_NOON, "1w", reads="copy")
    p.job("build", "0 3 * * *", WHOLE, reads="load", needs_ticks="latest")
    p.job("chart", EVERY_NOON, "1d", reads="build")
    await weekly_becomes_daily(p)
    p.job("newcomer", EVERY_NOON, "1d", reads="load")
    await apply(p)
    await p.until(day(24, 16))

    (entry,) = (await listed(p))["uncovered"]
    assert entry["readers"] == [f"{PROJECT}/{name}" for name in ("build", "chart", "weekly")]
    for name in ("copy", "weekly", "build", "chart"):
        assert await jobs_with_gaps(p, job=name) == ["load"]
    assert await jobs_with_gaps(p, job="newcomer") == []
    lacking = dict.fromkeys(("load", "copy", "weekly", "build", "chart"), "2026-03-16")
    assert await first_gap_days(p) == lacking | {"newcomer": None}
    assert await uncovered_days(p, "copy") == [16, 17, 18]
    assert await uncovered_days(p, "weekly") == []


@story
async def test_a_reader_that_leaves_out_the_same_days_has_not_read_the_gaps_of_a_schedule(p):
    p.job("load", WEEKDAYS, "1d").job("report", "0 14 * * MON-FRI", "1d", reads="load", expect_gaps=True)
    with accepting_gaps():
        await apply(p)
    await p.until(day(24, 16))
    (entry,) = (await listed(p))["uncovered"]
    assert (entry["cause"], entry["gap_count"], entry["command"], entry["readers"]) == ("schedule", 2, "", [])
    assert DAILY in entry["advice"][0]
    assert await uncovered_days(p, "load") == [13, 14, 20, 21]


@story
async def test_two_causes_of_one_job_are_two_entries_and_the_limit_keeps_the_one_that_can_be_loaded(p):
    p.job("load", WEEKDAYS, "1d")
    with accepting_gaps():
        await apply(p)
    await p.until(day(10, 12))
    await p.disable("load", until=day(11, 12))
    await p.until(day(17, 12))
    report = await listed(p, limit=1)
    assert [entry["cause"] for entry in report["uncovered"]] == ["disabled"]
    (finding,) = report["findings"]
    assert (finding["count"], finding["left_out"], finding["words"]) == (2, 1, "1 job with gaps")


@story
async def test_a_team_sees_the_gaps_that_it_has_read_without_their_commands_and_no_other_teams_readers(p):
    p.job("weekly", MONDAY_NOON, "1w", reads="load").job("other", DAILY, "1d")
    p.namespaces = {"weekly": "bi", "other": "ads"}
    await weekly_becomes_daily(p)

    async def seen_by(namespace):
        caller = Caller(rights=Rights.of([Grant(Role.VIEWER, PROJECT, namespace)]))
        report = await p.cluster.front.service.findings.report(Question(Scope(), caller))
        return msgspec.to_builtins(report.uncovered)

    (of_reader,) = await seen_by("bi")
    assert (of_reader["command"], of_reader["dismiss_command"]) == ("", "")
    assert of_reader["readers"] == [f"{PROJECT}/weekly"]
    (of_owner,) = await seen_by("n")
    assert (bool(of_owner["command"]), of_owner["readers"]) == (True, [])
    assert await seen_by("ads") == []


@story
async def test_a_day_counts_only_its_own_ticks_after_a_daily_job_became_weekly(p):
    p.job("load", DAILY, "1d")
    await apply(p)
    await p.until(day(11, 12))
    p.broken.add("load")
    await p.until(day(12, 12))
    p.broken.clear()
    p.job("load", WEEKLY, "1w")
    await apply(p)
    await p.until(day(16, 12))
    by_day = await cells(p, "load")
    found = [(by_day[number]["state"], by_day[number]["ticks"]) for number in (9, 10, 11, 12)]
    assert found == [("complete", 2), ("complete", 2), ("missing", 2), ("complete", 1)]


def test_the_command_and_the_tables_name_the_days_on_the_clock_of_the_job(capsys) -> None:
    async def live(p, reports):
        await weekly_becomes_daily(p, zone="Europe/Berlin")
        reports.append(await listed(p))
        assert await first_gap_days(p) == {"load": "2026-03-16"}
        assert await uncovered_days(p, "load") == [16, 17, 18]

    reports = []
    RowProject().play(partial(live, reports=reports))
    command.show(reports[0], whole=False)
    headline, _empty, *entry = capsys.readouterr().out.splitlines()
    assert headline == "no missing ticks; 1 job with gaps"
    assert [line.split()[0] for line in entry] == ["load", "newest", "load", "dismiss"]
    assert entry[1].endswith("Mon 2026-03-16 00:00 to Thu 2026-03-19 00:00")
