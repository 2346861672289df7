"""`prime problems` against a real agent."""

from __future__ import annotations

from pathlib import Path
from types import SimpleNamespace

import pytest

from agent.api.schemas.repair_schema import RepairPlanView
from agent.cli.commands import goals, replay
from agent.cli.commands.goal_plans import note_left_out, show_plan
from agent.cli.commands.problems import show_outlook
from agent.client.client import Client
from agent.days.problems.problem_views import OutlookView
from tests.cli.project import Prime, shell_job
from tests.cli.views import view

pytestmark = pytest.mark.e2e

DAILY = 'schedule: {start_date: "2024-01-01", interval: "0 2 * * *"}\n'
TICK = "2024-01-05T02:00:00Z"


def test_a_failed_tick_is_listed_with_its_cause_until_it_is_dismissed(applied: Prime, folder: Path) -> None:
    shell_job(folder, "broken", "echo no such table >&2; exit 3", DAILY)
    assert applied("job", "apply").code == 0
    only = ("problems", "--job", "broken")
    assert applied(*only, "--check").code == 0
    assert applied("replay", "create", "broken", TICK, "--wait").code == 1
    (problem,) = applied(*only, "-o", "json").json()["problems"]
    shown = applied(*only)
    assert (shown.code, applied(*only, "--check").code) == (0, 1)
    assert all(text in shown.out for text in ("exit code 3", "no such table", problem["command"]))
    assert problem["roots"][0]["run"] in applied("problems", "--problem", problem["id"]).out
    assert "no such table" in applied("run", "explain", problem["roots"][0]["run"]).out.splitlines()[0]

    for wrong in (("broken",), ("--reason", "why"), ("broken", "--problem", problem["id"], "--reason", "why")):
        assert applied("problems", "dismiss", *wrong).code == 2
    assert (
        applied("problems", "dismiss", "broken", "--until", "2024-01-04", "--dry-run", "-o", "json").json()["ticks"]
        == 0
    )
    assert applied("problems", "dismiss", "broken", "--until", "2024-01-05", "--reason", "a holiday").code == 0
    assert applied(*only, "--check").code == 0
    assert "a holiday" in applied("audit", "list").out


def test_a_job_that_waits_for_its_own_past_is_not_said_to_block_itself(applied: Prime, folder: Path) -> None:
    shell_job(folder, "ledger", "exit 3", f"{DAILY}behavior: {{depends_on_past: true}}\n")
    assert applied("job", "apply").code == 0
    assert applied("replay", "create", "ledger", "2024-01-04", "2024-01-05", "--wait").code == 1
    assert "blocks    other runs of ledger" in applied("problems", "--job", "ledger").out
    for at in ("2024-01-05", TICK):
        assert applied("problems", "dismiss", "ledger", "--at", at, "--dry-run", "-o", "json").json()["ticks"] == 1
    assert applied("problems", "dismiss", "ledger", "--reason", "tried").code == 0


def test_the_stale_ticks_below_bad_data_point_to_its_problem(applied: Prime, folder: Path) -> None:
    shell_job(folder, "source", "true", DAILY)
    shell_job(folder, "reader", "true", f"{DAILY}dependencies: [{{job: source}}]\n")
    assert applied("job", "apply").code == 0
    assert [applied("replay", "create", name, TICK, "--wait").code for name in ("source", "reader")] == [0, 0]
    run = applied("run", "list", "--job", "source", "-o", "json").json()["runs"][0]["id"]
    assert applied("run", "mark", run, "failed", "--reason", "bad data").code == 0
    assert "repair source's problem first" in applied("problems", "--job", "source").out


def test_stale_ticks_do_not_point_to_a_later_failure(applied: Prime, folder: Path) -> None:
    shell_job(folder, "sums", 'test "$SCHEDULED_AT" != ' + TICK, f"{DAILY}behavior: {{depends_on_past: true}}\n")
    assert applied("job", "apply").code == 0
    assert applied("replay", "create", "sums", "2024-01-03", TICK, "--wait").code == 1
    assert applied("replay", "create", "sums", "2024-01-03", "--wait").code == 0
    shown = applied("problems", "--job", "sums").out
    assert ("sums (1 run) stale" in shown, "first, because" in shown) == (True, False)
    runs = applied("run", "list", "--job", "sums", "-o", "json").json()["runs"]
    explained = applied("run", "explain", next(run["id"] for run in runs if "01-04T" in run["scheduled_at"])).out
    assert ("--stale" in explained, "1 missing run" in explained) == (True, True)


def test_a_repair_that_has_waited_for_a_replay_says_to_repair_again(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    ended = {
        "id": "r-1",
        "state": "success",
        "ticks": 1,
        "made": 1,
        "counts": {"success": 1},
        "passed": 0,
        "why": "done",
        "executions": None,
        "backfill": None,
    }
    monkeypatch.setattr(replay, "until_ended", lambda *_: {**ended, "repair": None})
    client = SimpleNamespace(get=lambda _path: {"replay": {"repair": None}})
    for reason in ("in_repair", "below"):
        goals._wait_for_others(client, {}, view(RepairPlanView, {"others": ["r-1"], "left_out": [{"reason": reason}]}))
        assert ("repair again" in capsys.readouterr().err) == (reason == "below")


def test_a_plan_counts_ticks_under_way_apart_and_has_one_row_for_like_reasons(
    capsys: pytest.CaptureFixture[str],
) -> None:
    days = [f"2024-01-0{day}T02:00:00Z" for day in (1, 2, 3)]
    left = [
        {"project": "p", "job": "b", "scheduled_at": at, "why": f"a {at} is left out", "topic": "a is left out"}
        for at in days
    ]
    busy = {"project": "p", "job": "c", "scheduled_at": TICK, "why": "it is running", "under_way": True}
    plan = {"total": 0, "ticks": [], "notes": [], "under_way_total": 1}
    show_plan(view(RepairPlanView, plan | {"left_out": [*left, busy], "left_out_total": 4, "open_total": 3}), "repair")
    out, err = capsys.readouterr()
    (row,) = out.splitlines()[1:]
    assert row.split(maxsplit=4) == ["p/b", "3", days[0], days[2], f"a {days[0]} is left out (likewise for the others)"]
    assert "leaves out 3 runs" in err
    show_plan(view(RepairPlanView, plan | {"left_out": [busy], "left_out_total": 1, "open_total": 0}), "repair")
    out, err = capsys.readouterr()
    assert (out, err.splitlines()[0]) == ("", "nothing to repair: no selected day is missing")


@pytest.mark.parametrize(("reasons", "noted"), [(["superseded"] * 2, []), (["superseded", "older"], ["1"])])
def test_a_finished_repair_does_not_call_a_run_missing_that_a_later_one_covers(
    capsys: pytest.CaptureFixture[str], reasons: list[str], noted: list[str]
) -> None:
    left = [{"reason": reason, "under_way": False} for reason in reasons]
    note_left_out(view(RepairPlanView, {"left_out": left, "left_out_total": len(left)}), is_backfill=False)
    assert [word for word in capsys.readouterr().err.split() if word.isdigit()] == noted


def test_a_root_cause_of_several_ticks_is_not_named_by_its_last(capsys: pytest.CaptureFixture[str]) -> None:
    """The failed ticks of another team's job are one root, also those after the explained run."""
    ticks = {"job": "rates", "kind": "failed", "closed": False, "count": 2, "first": TICK}
    root = {"ticks": ticks | {"last": "2024-01-06T02:00:00Z"}, "why": "ask its owner", "output": "", "command": ""}
    show_outlook(view(OutlookView, {"roots": [root], "root_count": 1}))
    assert "rates (2 runs since 2024-01-05T02:00Z)" in capsys.readouterr().out


def test_only_an_explicit_project_narrows_the_dismissal_of_a_problem(applied: Prime, folder: Path) -> None:
    own, settings = folder.parent.name, folder / "optimus.yaml"
    other = f"{own}-other"
    shell_job(folder, "shared", "echo the vault is sealed >&2; exit 7", DAILY)
    for project in (own, other):
        settings.write_text(settings.read_text().replace(own, project))
        assert [applied(*words).code for words in (("plugin", "apply"), ("job", "apply", "jobs/shared"))] == [0, 0]
        assert applied("replay", "create", "shared", TICK, "--wait").code == 1
    (problem,) = applied("problems", "-p", own, "-o", "json").json()["problems"]
    words = ("problems", "dismiss", "--problem", problem["id"], "--reason", "no data", "-o", "json")
    assert applied(*words, "--dry-run").json()["jobs"] == 2
    assert applied(*words, "--dry-run", "--namespace", "sales").json()["jobs"] == 2
    assert [one["project"] for one in applied(*words, "-p", own).json()["dismissed"]] == [own]
    assert [applied("problems", "-p", project, "--check").code for project in (own, other)] == [0, 1]
    assert applied(*words, "--at", TICK).code == 2
    for released in (
        ("problems", "dismiss", f"{other}/shared", "-p", own, "--dry-run"),
        ("problems", "--job", f"{other}/shared", "-p", own),
        ("problems", "--limit", "1", "dismiss", "shared", "--dry-run"),
    ):
        assert applied(*released).code == 0


def test_a_failed_repair_ends_with_its_successes_also_for_one_that_only_waits(applied: Prime, folder: Path) -> None:
    gate = folder / "gate"
    for name in ("left", "right"):
        shell_job(folder, name, f"until [ -e {gate} ]; do sleep 0.1; done; exit 1", DAILY)
    gate.touch()
    assert applied("job", "apply").code == 0
    assert [applied("replay", "create", name, TICK, "--wait").code for name in ("left", "right")] == [1, 1]
    failed = applied("repair", "--yes", "--wait")
    assert (failed.code, "0 of 2 runs succeeded" in failed.out) == (1, True)
    assert "downstream" not in applied("replay", "list", "-p", folder.parent.name).out

    gate.unlink()
    first = applied("repair", "--yes", "-o", "json").json()["repair"]["id"]
    waits = replay.until_ended

    def opens_and_waits(client: Client, whole: dict) -> object:
        gate.touch()
        return waits(client, whole)

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(replay, "until_ended", opens_and_waits)
        second = applied("repair", "--yes", "--wait")
    assert (second.code, second.out.splitlines()[-1].split()[:3]) == (1, ["repair", first, "failed"])


def test_a_failed_hook_is_named_in_the_cause(applied: Prime, folder: Path) -> None:
    hook = "hooks: [{name: shell, instance: publish, hooktype: post, config: {SCRIPT: exit 9}}]\n"
    shell_job(folder, "hooked", "true", DAILY + hook)
    assert applied("job", "apply").code == 0
    assert applied("replay", "create", "hooked", TICK, "--wait").code == 1
    for words in (("problems", "--job", "hooked"), ("run", "explain", "hooked")):
        assert "hook publish: exit code 9" in applied(*words).out
