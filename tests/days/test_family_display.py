"""Output shows a family once, and names only the keys that need attention."""

from __future__ import annotations

import re

import pytest

from agent.days.repair.selection import backfill
from tests.days.customers import LOAD, REPORT, TOTAL, date, job, march, shop_with, total
from tests.days.warehouse.api import Refused

pytestmark = pytest.mark.system

KEYS = ("acme", "birch", "cedar", "elm", "fir", "zenith")
DAYS = f"--from {date(1)} --to {date(2)}"


def printed(shop, command):
    code, output = shop.type(f"prime {command}")
    assert code == 0, output
    return " ".join(output.split())


def project_of(shop):
    return next(iter(shop.cluster.table.rows.projects))


def fail_zenith(shop):
    shop.exits["load", "zenith", 2] = 1
    shop.backfill(1, 2)


def test_lists_name_the_failed_key_and_no_healthy_one():
    with shop_with(keys=KEYS, loaded=False, day=3) as shop:
        project = project_of(shop)
        plan = printed(shop, f"backfill -p {project} {DAYS} --dry-run")
        assert f"load (6 keys) 12 {date(1)} {date(2)}" in plan
        fail_zenith(shop)
        for command, expected in {
            f"days {DAYS}": "load 5 of 6 + X report 5 of 6 + ^ total + ^",
            f"days {DAYS} --problems --limit 1": "load 5 of 6 + X",
            f"days load {DAYS} --limit 1": "load.zenith + X",
            f"days report zen {DAYS}": "report.zenith + ^",
            f"days --partition zenith {DAYS}": "load.zenith + X report.zenith + ^",
            f"job list -p {project}": "report (6 keys)",
            f"job graph -p {project}": "load 5 of 6, check zenith",
            f"job graph load -p {project}": "report 5 of 6, check zenith",
            "schedule list --limit 3": "total enabled",
            "table list": f"load (6 keys) missing {date(1)}",
            f"table show raw.orders -p {project}": "load.zenith",
            "problems": "load.zenith",
        }.items():
            output = printed(shop, command)
            assert expected in output
            assert not any(key in output for key in KEYS[:-1])


def test_the_api_groups_only_on_request():
    with shop_with(keys=KEYS, loaded=False, day=3) as shop:
        fail_zenith(shop)
        rows = shop.document(f"prime days {DAYS}")["jobs"]
        assert [row["partition"] for row in rows if row["family"] == "load"] == list(KEYS)
        assert len(shop.call("listJobStates", {})["jobs"]) == 13

        load, *others = shop.call("listJobStates", {"grouped": True})["jobs"]
        assert (load["name"], load["state"], len(others)) == ("load", "failed", 2)
        assert load["keys"] == {"total": 6, "healthy": 5, "attention": ["zenith"]}
        found = shop.call("listJobStates", {"grouped": True, "q": "elm"})["jobs"]
        assert [one["name"] for one in found] == ["load.elm", "report.elm"]
        assert sum(shop.call("overview", {"grouped": True})["counts"].values()) == 3
        then = shop.call("jobGraph", {"grouped": True, "at": f"{date(4)}T00:00:00Z"}, project=project_of(shop))
        assert len(then["nodes"]) == 3

        first = shop.call("listDays", {"family": "load", "limit": 4})
        rest = shop.call("listDays", {"family": "load", "limit": 4, "cursor": first["next_cursor"]})
        assert [row["partition"] for row in first["jobs"] + rest["jobs"]] == ["zenith", *KEYS[:-1]]
        assert rest["next_cursor"] is None
        with pytest.raises(Refused):
            shop.call("listDays", {"family": "load", "cursor": "-1"})


def test_a_backfill_of_several_parts_is_shown_as_one(monkeypatch):
    monkeypatch.setattr("agent.days.repair.goal.JOBS_MAX", 4)
    with shop_with(keys=KEYS, loaded=False, day=3) as shop:
        fail_zenith(shop)
        assert len(shop.call("listReplays", {})["replays"]) == 4
        (whole,) = shop.call("listReplays", {"grouped": True, "job": "load"})["replays"]
        assert (whole["state"], whole["ticks"], whole["counts"]["failed"]) == ("failed", 26, 1)
        assert "load failed for zenith" in printed(shop, f"backfill show {whole['id']}")
        grid = shop.call("listReplayDays", {"grouped": True}, replay=whole["id"])
        assert [row["job"] for row in grid["jobs"]] == ["load", "report", "total"]
        assert grid["jobs"][0]["cells"][1]["counts"] == {"failed": 1, "success": 5}

        shop.deploy(LOAD | {"revision": 2}, REPORT, TOTAL)
        changed = shop.call("showReplay", {}, replay=whole["id"])["changed"]
        assert [path.partition("/")[2] for path in changed] == ["load"]


def test_a_fan_in_explains_only_the_keys_that_it_waits_for():
    with shop_with(job("load"), total(needs=["load"]), keys=KEYS, day=2) as shop:
        shop.exits |= {("load", key, 2): 1 for key in ("fir", "zenith")}
        shop.ran(until=march(3, 3))
        (run,) = shop.cluster.table.rows.runs
        output = printed(shop, f"run explain {run}")
        assert "4 of 6" in output
        assert {key for key in KEYS if f"load.{key}" in output} == {"fir", "zenith"}
        assert "load (fir, zenith)" in printed(shop, "problems")


@pytest.mark.parametrize("is_revised", [False, True])
def test_the_stale_days_of_many_keys_have_one_command(is_revised):
    with shop_with(keys=KEYS, day=2) as shop:
        if is_revised:
            shop.deploy(LOAD | {"revision": 2}, REPORT, TOTAL)
            shop.ran()
        else:
            shop.backfill(1, 1, again=True, jobs=["load"])
        assert "report (6 keys), total" in printed(shop, "problems")
        for command in ("repair --all", "problems dismiss load --stale"):
            assert "report (6 keys), " in printed(shop, f"{command} -p {project_of(shop)} --dry-run")
        assert len(shop.follow_advice()) == 1
        assert shop.is_green()


def test_removed_and_future_keys_do_not_hold_back_a_table_unless_they_lack_data():
    def state():
        (table,) = shop.call("listTables", {})["tables"]
        return table["state"], table["complete_day"]

    with shop_with(keys=("acme", "zenith"), loaded=False, day=3) as shop:
        fail_zenith(shop)
        shop.remove("zenith", 2)
        shop.add("hooli", first=20)
        shop.ran(until=march(5))
        assert state() == ("open", date(1))
        shop.exits.clear()
        shop.do("repair --all --yes")
        assert state() == ("complete", date(4))


def test_a_plan_has_one_note_for_a_familys_changed_window():
    with shop_with(job("load"), day=2) as shop:
        shop.deploy(job("load", window="2d"))
        body = {"backfill": {"from": date(1), "to": date(1), "again": True}}
        (note,) = (text for text in shop.call("planRepair", body)["plan"]["notes"] if "window" in text)
        assert "2 keys" in note


def test_families_without_keys_stay_visible():
    with shop_with(keys=(), loaded=False) as shop:
        project = project_of(shop)
        tree = f"{project}/load no keys `- {project}/report no keys `- {project}/total"
        assert printed(shop, f"job graph -p {project}") == tree
        assert "prime partition add customers" in printed(shop, f"job list -p {project}")
        assert len(shop.call("listJobStates", {"grouped": True})["jobs"]) == 3


def test_an_oversized_backfill_suggests_periods_that_fit(monkeypatch):
    monkeypatch.setattr(backfill, "TICKS_MAX", 20)
    with shop_with(loaded=False, day=9) as shop:
        command = f"prime backfill -p {project_of(shop)} --dry-run"
        _code, output = shop.type(f"{command} --from {date(1)} --to {date(8)}")
        assert "too_many_ticks" in output
        periods = re.findall(r"--from \S+ --to [\d-]+", output)
        assert [shop.document(f"{command} {one}")["plan"]["total"] for one in periods] == [15, 15, 10]
