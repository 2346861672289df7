"""Customers close, are renamed and return, without blocking the others or corrupting their totals (P13)."""

from __future__ import annotations

import re

import pytest

from agent.runtable.runs import gates as gate_rules
from agent.service.jobs.partitions import wide_fan_ins
from tests.days.customers import LOAD, date, job, march, shop_with, total
from tests.days.warehouse.api import Refused

pytestmark = pytest.mark.system

REPORT = job("report", 4, needs=["load"])
TOTAL = total(6)
SUMMARY = job("summary", 7, needs=["total"], partitions=None)
DAYS = (1, 2, 3)


def suggested(text, verb):
    """Return the command with this verb that a text suggests, without `prime`."""
    (command,) = set(re.findall(rf"`prime ({verb} [^`]*)`", text))
    return command


def advice(shop):
    found = shop.problems()
    return " ".join(text for entry in (*found["problems"], *found["stale"]) for text in entry["advice"])


def fix_load_after_losing_globex(shop):
    shop.exits |= {("load", "globex", day): 1 for day in DAYS}
    shop.late |= {("acme", day): 1 for day in DAYS}
    shop.deploy(LOAD | {"revision": 2})
    shop.do("repair --all --yes")
    assert shop.written() == {1: 110, 2: 220, 3: 330}


def test_the_suggested_dismissal_of_a_closed_customer_lets_a_fix_reach_the_totals():
    with shop_with(LOAD, REPORT, TOTAL, SUMMARY) as shop:
        shop.remove("globex", 3)
        fix_load_after_losing_globex(shop)
        shop.do(suggested(advice(shop), "problems dismiss"))
        assert shop.do("repair --all --yes") == [f"{name} {day}" for name in ("summary", "total") for day in DAYS]
        assert shop.written("summary") == {1: 111, 2: 221, 3: 331}
        assert shop.is_green()

        shop.deploy(REPORT | {"revision": 2})
        assert "summary 3" in shop.do("repair --all --yes")
        shop.do(suggested(advice(shop), "problems dismiss"))
        assert shop.is_green()


def test_a_dismissed_active_key_stays_listed_but_no_longer_holds_back_the_totals():
    with shop_with(LOAD, REPORT, TOTAL, SUMMARY) as shop:
        fix_load_after_losing_globex(shop)
        assert "dismiss" not in advice(shop)
        shop.do("problems dismiss shop/load.globex --from 2026-03-02 --reason revoked")
        assert shop.do("repair --stale --yes shop/total") == ["summary 2", "summary 3", "total 2", "total 3"]
        assert shop.written("summary") == {1: 110, 2: 221, 3: 331}
        assert shop.do("repair --stale --yes shop/total") == []

        shop.exits.clear()
        shop.late["globex", 3] = 5
        shop.backfill(1, 3, again=True, jobs=["load.globex"])
        shop.do("repair --all --yes")
        assert shop.written("summary") == {1: 111, 2: 221, 3: 336}
        assert shop.is_green()


def test_a_total_that_gave_up_on_a_closed_customer_is_repaired_without_its_dismissed_day():
    with shop_with(LOAD, total(needs=["load"], inputs=["load"])) as shop:
        shop.exits["load", "globex", 4] = 1
        shop.remove("globex", 4)
        shop.ran(march(5, 23))
        shop.do(suggested(advice(shop), "problems dismiss"))
        (problem,) = shop.problems()["problems"]
        assert shop.do(f"{problem['command'].removeprefix('prime ')} --yes") == ["total 4"]
        assert (shop.written()[4], shop.is_green()) == (40, True)


def test_last_nights_full_copy_does_not_move_a_customers_last_day():
    with shop_with(LOAD, job("accounts", window=None), total(needs=["load"])) as shop:
        shop.ran(march(5))
        assert shop.remove("globex", 4)["notes"] == []
        assert shop.ran(march(6)) == ["accounts.acme 6", "load.acme 5", "total 5"]
        assert shop.is_green()


def listing(*keys):
    return LOAD | {"partitions": keys}, REPORT | {"partitions": keys}, total(6, inputs=["report"])


@pytest.mark.parametrize("prunes", [False, True])
def test_a_renamed_key_is_counted_once_after_the_command_that_the_apply_suggests(prunes):
    with shop_with(*listing("acme", "globex"), keys=[]) as shop:
        assert shop.type("prime partition remove load globex --forget -p shop")[0] == 4
        notes = shop.deploy(*listing("acme", "initech"), prune_partitions=prunes)["notes"]
        shop.do(f"{suggested(' '.join(notes), 'partition remove load')} -p shop")
        shop.do("repair --all --yes")
        assert shop.written() == {1: 1010, 2: 2020, 3: 3030}
        assert not any("globex" in task for task in shop.ran(march(5)))
        assert shop.is_green()


@pytest.mark.parametrize("order", ["keys first", "job first"])
@pytest.mark.parametrize("is_edited", [False, True])
def test_a_recreated_family_keeps_its_code_history(order, is_edited):
    with shop_with(job("load", partitions=["acme"]), keys=["acme"] if order == "keys first" else []) as shop:
        shop.do("job delete load -p shop")
        load = job("load")
        if is_edited:
            load["task"]["config"]["RATE"] = "19"
        notes = " ".join(shop.deploy(load)["notes"])
        shop.add("acme")
        assert ("were written by old code" in notes) is is_edited
        assert shop.do("repair shop/load --old-code --yes") == [f"load.acme {day}" for day in DAYS if is_edited]
        assert shop.do("repair shop/load --old-code --yes") == []


def active(shop):
    keys = shop.call("showPartitions", {}, namespace="n", set="customers")["keys"]
    return {one["key"]: one["from"] for one in keys if one["active"]}


@pytest.mark.parametrize("typed", ["New-York", "new_york", "new york", "new-york\r", " new-york"])
def test_a_misspelled_removal_fails_after_removing_the_other_keys(typed):
    with shop_with(LOAD, keys=["acme", "new-york"], loaded=False) as shop:
        with pytest.raises(Refused, match="new-york is still active") as raised:
            shop.change(remove=[{"key": key, "to": date(3)} for key in (typed, "acme", "unknown")])
        assert (raised.value.code, [*active(shop)]) == ("invalid_partitions", ["new-york"])
        (warning,) = shop.change(forget=[typed])["notes"]
        assert warning.startswith("warning: ")
        assert shop.change(remove=[{"key": key, "to": date(3)} for key in (typed, "new-york")])["removed"]


def test_a_bad_date_rejects_the_whole_request_by_default():
    with shop_with(LOAD, keys=[], loaded=False) as shop:
        with pytest.raises(Refused, match=r"globex.*soon") as raised:
            shop.change(add=[{"key": "acme"}, {"key": "globex", "from": "soon"}])
        assert (raised.value.code, active(shop)) == ("invalid", {})


def test_with_partial_a_bad_date_rejects_only_its_own_key():
    days = {"a": "2026/03/01", "b": "2026-03-02 10:00:00", "empty": "", "pandas": "NaT", "unclear": "01/03/2026"}
    with shop_with(LOAD, keys=[], loaded=False) as shop:
        with pytest.raises(Refused, match=r"empty.*pandas.*NaT.*unclear.*01/03/2026"):
            shop.change(add=[{"key": key, "from": day} for key, day in days.items()], partial=True)
        assert active(shop) == {"a": date(1), "b": date(2)}
        with pytest.raises(Refused, match="soon"):
            shop.change(remove=[{"key": "a", "to": "soon"}, {"key": "b", "to": "3 March 2026"}], partial=True)
        assert [*active(shop)] == ["a"]


YEARLY = job("trend", 6, needs=["load"], partitions=None, window="365d")


def test_a_fan_in_that_cannot_read_a_full_set_gets_a_warning():
    old_load = LOAD | {"schedule": LOAD["schedule"] | {"start_date": "2024-01-01"}}
    with shop_with(old_load, keys=[], loaded=False) as shop:
        jobs = (YEARLY, total(needs=["load"]), YEARLY | {"name": "per_key", "partitions": "customers"})
        warnings = shop.deploy(*jobs)["warnings"]
        assert [one["file"] for one in warnings if "at most 136 keys" in one["message"]] == ["trend/job.yaml"]


def test_another_teams_fan_in_blocks_no_signup_and_becomes_a_problem(monkeypatch):
    for module in (gate_rules, wide_fan_ins):
        monkeypatch.setattr(module, "FAN_IN_TICKS_MAX", 7)
    monkeypatch.setattr("agent.service.submit.gates.INLINE_TICKS_MAX", 1)
    trend = YEARLY | {"task": YEARLY["task"] | {"window": {"size": "3d"}}}
    with shop_with(LOAD) as shop:
        shop.deploy(trend, namespace="ads")
        (warning,) = shop.add("initech")["notes"]
        assert warning.startswith("warning: each run of trend")
        shop.deploy(LOAD | {"owner": "someone else"})
        shop.do("repair --all --yes")
        assert shop.ran(march(5)) == ["load.acme 4", "load.globex 4", "load.initech 4"]
        code, output = shop.type("prime problems --check")
        assert (code, "trend" in output, "too many partition keys" in output) == (1, True, True)
        with pytest.raises(Refused) as raised:
            shop.deploy(trend | {"owner": "ads"}, namespace="ads")
        assert raised.value.code == "too_many_gates"
