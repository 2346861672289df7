"""Each partition key has its own days, and a fan-in is right whenever prime reports no problem (P13)."""

from __future__ import annotations

import pytest

from tests.days.customers import LOAD, REPORT, SKIPPED, TOTAL, date, job, march, shop_with, total

pytestmark = pytest.mark.system

LATER_REPORT = job("report", 4, needs=["load"])


def loads(tasks):
    return [task for task in tasks if task.startswith("load")]


def test_customers_come_fail_and_leave():
    with shop_with(loaded=False, day=5) as shop:
        shop.exits["load", "globex", 2] = 1
        shop.backfill(1, 3)
        assert shop.written("report", "acme") == {1: 10, 2: 20, 3: 30}
        assert shop.written() == {1: 110, 3: 330}
        shop.exits.clear()
        assert shop.do("repair --yes") == ["load.globex 2", "report.globex 2", "total 2"]
        assert shop.written()[2] == 220

        shop.add("acme", "globex", "initech")
        assert (shop.ran(), shop.troubles()) == ([], (6, 0))
        assert shop.type("prime problems --check")[0] == 1
        assert len(shop.backfill(1, 3, partitions=["initech"])) == 6
        assert shop.troubles() == (0, 3)
        assert shop.do("repair --all --yes") == ["total 1", "total 2", "total 3"]
        assert shop.written() == {1: 1110, 2: 2220, 3: 3330}

        shop.add("hooli", first=3)
        assert shop.do("repair --all --yes") == ["load.hooli 3", "report.hooli 3", "total 3"]
        shop.remove("globex", 3)
        assert shop.add("globex")["added"] == []
        assert loads(shop.backfill(4, 4)) == ["load.acme 4", "load.hooli 4", "load.initech 4"]
        assert shop.backfill(1, 1, again=True, jobs=["total"]) == ["total 1"]
        shop.ran(march(6))
        assert shop.written() == {1: 1110, 2: 2220, 3: 33_330, 4: 44_040, 5: 55_050}
        assert shop.is_green()


@pytest.mark.parametrize("report", [REPORT, LATER_REPORT], ids=["after", "needs"])
def test_a_key_that_is_added_between_the_loads_and_the_total_does_not_delay_it(report):
    with shop_with(LOAD, report, total(6, inputs=["report"])) as shop:
        shop.ran(march(5, 3))
        shop.add("initech")
        shop.ran(march(5, 6.1))
        assert (shop.written()[4], shop.troubles()) == (440, (8, 0))
        shop.do("repair --all --yes")
        assert shop.written() == {day: day * 1110 for day in range(1, 5)}
        assert shop.is_green()


def test_a_retry_of_a_total_includes_the_keys_that_were_added_since():
    with shop_with() as shop:
        shop.exits["total", "", 4] = 1
        shop.ran(march(5))
        shop.exits.clear()
        shop.add("initech", first=4)
        shop.backfill(4, 4, partitions=["initech"])
        (run,) = shop.call("listRuns", {"job": "total", "state": "failed"})["runs"]
        shop.do(f"run retry {run['id']}")
        assert shop.written()[4] == 4440
        assert shop.is_green()


def test_catch_up_loads_a_new_key_but_sends_no_old_mail():
    mail = job("mail", "load", needs=["load"], behavior={"on_stale": "ignore"})
    with shop_with(job("load", behavior={"catch_up": True}), REPORT, mail, loaded=False) as shop:
        shop.ran(march(5))
        shop.add("initech", first=3)
        assert shop.troubles() == (0, 0)
        assert shop.ran() == ["load.initech 3", "load.initech 4", "report.initech 3", "report.initech 4"]
        assert shop.backfill(1, 4, partitions=["initech"]) == []
        assert shop.is_green()
        assert shop.backfill(4, 4, partitions=["initech"], jobs=["mail"]) == ["mail.initech 4"]
        assert "mail.initech 5" in shop.ran(march(6))


def test_a_key_that_is_added_during_the_first_backfill_misses_all_its_days():
    with shop_with(loaded=False) as shop:
        shop.call("startRepair", {"backfill": {"from": date(1), "to": date(3)}, "parallel": 1})
        shop.add("initech")
        shop.ran()
        assert shop.troubles() == (6, 0)
        shop.do("repair --all --yes")
        assert shop.written() == {1: 1110, 2: 2220, 3: 3330}
        assert shop.is_green()


def test_removing_a_failing_key_releases_the_total_and_reactivating_it_makes_its_days_missing():
    with shop_with(LOAD, LATER_REPORT, total(6, inputs=["report"])) as shop:
        shop.exits["load", "globex", 4] = 1
        shop.ran(march(5))
        assert 4 not in shop.written()
        assert shop.remove("globex", 1)["notes"]
        assert (shop.ran(), shop.written()[4]) == (["total 4"], 40)
        assert loads(shop.ran(march(6))) == ["load.acme 5"]
        assert shop.is_green()
        shop.exits.clear()
        shop.add("globex", reactivate=True)
        assert (shop.ran(), shop.troubles()) == ([], (4, 0))
        shop.do("repair --all --yes")
        shop.ran(march(7))
        assert shop.written() == {day: day * 110 for day in range(1, 7)}
        assert shop.is_green()


def test_a_key_that_is_removed_during_a_backfill_gets_no_later_run():
    with shop_with(loaded=False) as shop:
        shop.call("startRepair", {"backfill": {"from": date(1), "to": date(3)}, "parallel": 1})
        shop.remove("globex", 1)
        shop.ran()
        assert (shop.written("load", "globex"), shop.written()) == ({1: 100}, {1: 110, 2: 20, 3: 30})
        assert shop.is_green()


def test_an_earlier_first_day_makes_only_the_new_days_missing():
    with shop_with() as shop:
        shop.add("initech", first=3)
        shop.do("repair --all --yes")
        shop.add("initech", first=2)
        assert shop.do("repair --all --yes") == ["load.initech 2", "report.initech 2", "total 2"]
        assert shop.backfill(1, 3) == []
        assert shop.is_green()


def test_forgetting_a_key_makes_its_totals_stale_and_adding_it_again_starts_from_scratch():
    with shop_with() as shop:
        shop.change(forget=["globex"])
        assert [(one["job"], one["forgotten_key"]) for one in shop.problems()["stale"]] == [("total", True)]
        assert shop.troubles() == (0, 3)
        shop.do("repair --all --yes")
        assert shop.written() == {1: 10, 2: 20, 3: 30}
        shop.add("globex")
        assert len(loads(shop.do("repair --all --yes"))) == 3
        assert shop.written() == {1: 110, 2: 220, 3: 330}
        assert shop.is_green()


def test_a_partial_week_gets_its_invoice():
    invoice = job("invoice", "0 4 * * MON", needs=["load"], window="1w", inputs=["load"])
    with shop_with(LOAD, invoice, keys=["acme"]) as shop:
        shop.add("globex", first=5)
        shop.remove("globex", 6)
        shop.ran(march(17))
        assert shop.written("load", "globex") == {5: 500, 6: 600}
        assert shop.written("invoice", "globex") == {2: 1100}
        assert shop.is_green()


def test_a_total_that_waits_for_later_loads_does_not_count_a_last_day_twice():
    early = total(1, inputs=["report"])
    with shop_with(LOAD, REPORT, early) as shop:
        shop.remove("globex", 4)
        shop.ran(march(6))
        assert (shop.written()[4], shop.written()[5]) == (440, 50)
        shop.backfill(4, 4, again=True, partitions=["globex"])
        assert shop.do("repair --all --yes") == ["total 4"]


@pytest.mark.parametrize("why", ["all_done", "skipped", "disabled", "dismissed"])
def test_a_total_omits_a_key_until_its_day_is_loaded(why):
    rule = "all_done" if why == "all_done" else "all_success"
    dependency = {"job": "report", "trigger_rule": rule, "disabled": "met"}
    with shop_with(LOAD, REPORT, TOTAL | {"dependencies": [dependency]}) as shop:
        shop.exits["load", "globex", 4] = SKIPPED if why == "skipped" else 1
        if why == "disabled":
            shop.do("job disable load.globex --project shop --reason unpaid")
        shop.ran(march(5))
        if why == "dismissed":
            shop.do("problems dismiss load.globex report.globex --reason gone --project shop")
        assert shop.written().get(4) == 40
        shop.exits.clear()
        shop.backfill(4, 4, again=True, partitions=["globex"])
        assert shop.do("repair --all --yes") == ["total 4"]
        assert shop.written()[4] == 440


def test_a_total_waits_for_a_disabled_key_by_default():
    with shop_with(LOAD, REPORT, TOTAL) as shop:
        shop.do("job disable load.globex --project shop --reason unpaid")
        shop.ran(march(5))
        assert (shop.written().get(4), shop.is_green()) == (None, False)
        shop.backfill(4, 4, partitions=["globex"])
        shop.do("repair --all --yes")
        assert shop.written()[4] == 440


def test_a_total_without_keys_is_skipped_until_a_key_has_its_day():
    summary = job("summary", 6, needs=["total"], partitions=None)
    with shop_with(LOAD, REPORT, TOTAL, summary, keys=[], loaded=False) as shop:
        assert shop.ran(march(5)) == []
        shop.add("acme")
        assert shop.is_green()
        shop.backfill(4, 4, partitions=["acme"])
        assert not shop.is_green()
        assert shop.do("repair --all --yes") == ["summary 4", "total 4"]
        assert shop.written("summary") == {4: 40}
        assert shop.is_green()


def test_a_total_that_is_skipped_while_a_newer_key_has_its_day_is_stale():
    with shop_with(keys=["acme"]) as shop:
        shop.exits["load", "acme", 4] = 1
        shop.ran(march(5))
        shop.add("globex", first=4)
        shop.backfill(4, 4, partitions=["globex"])
        shop.remove("acme", 3)
        assert shop.troubles() == (0, 1)
        shop.do("repair --all --yes")
        assert shop.written()[4] == 400
        assert shop.is_green()


def test_an_unchanged_reload_still_outdates_a_total_that_omitted_it():
    summed = total(needs=["load"], inputs=["load"], dependencies=[{"job": "load", "trigger_rule": "all_done"}])
    with shop_with(job("load", writes=["raw.orders"], behavior={"compare_data": True}), summed) as shop:
        shop.exits["load", "globex", 2] = 1
        shop.backfill(2, 2, again=True)
        assert shop.written()[2] == 20
        shop.exits.clear()
        shop.do("repair --all --yes")
        assert shop.written()[2] == 220


def test_loading_a_skipped_day_outdates_the_members_that_were_skipped_with_it():
    with shop_with(LOAD, LATER_REPORT, total(6)) as shop:
        shop.exits["load", "globex", 4] = SKIPPED
        shop.ran(march(5))
        shop.exits.clear()
        shop.backfill(4, 4, again=True, jobs=["load.globex"])
        assert shop.do("repair --all --yes") == ["report.globex 4", "total 4"]
        assert shop.written()[4] == 440
        assert shop.is_green()


def test_keys_stay_apart_through_a_shared_table_and_a_full_rebuild():
    marts = job("marts", 3, needs=["load"], partitions=None, window=None, dependencies=[], reads=["raw.orders"])
    with shop_with(LOAD, marts, job("report", 4, needs=["marts"])) as shop:
        shop.late["acme", 2] = 1
        shop.backfill(2, 2, again=True, jobs=["load.acme"])
        assert shop.do("repair --all --yes") == ["marts 4", "report.acme 2"]
        shop.add("initech", first=3)
        assert shop.do("repair --all --yes") == ["load.initech 3", "marts 4", "report.initech 3"]
        assert (shop.written("report", "acme")[2], shop.written("report", "initech")) == (21, {3: 3000})
        assert shop.is_green()


def test_a_full_rebuild_per_key_misses_one_tick_and_outlasts_the_last_load():
    with shop_with(LOAD, job("marts", 3, needs=["load"], window=None), keys=["acme"]) as shop:
        shop.ran(march(6))
        shop.add("globex", first=4)
        assert shop.troubles() == (3, 0)
        shop.do("repair --all --yes")
        shop.remove("globex", 6)
        assert [task for task in shop.ran(march(9)) if "globex" in task] == ["load.globex 6", "marts.globex 7"]
        assert shop.written("marts", "globex") == {4: 400, 5: 500, 6: 600}
        assert shop.is_green()


def test_a_total_stops_counting_the_last_rebuild_of_a_removed_key():
    with shop_with(LOAD, job("marts", 3, needs=["load"], window=None), total(6, ["marts"], inputs=["marts"])) as shop:
        shop.remove("globex", 4)
        shop.ran(march(6))
        assert (shop.written()[4], shop.written()[5]) == (1100, 150)
        assert shop.is_green()


def test_members_that_run_after_a_shared_job_keep_to_their_dates():
    with shop_with(job("rates", partitions=None), job("report", "rates", needs=["rates"])) as shop:
        shop.remove("globex", 3)
        shop.add("initech", first=5)
        assert shop.ran(march(6)) == ["rates 4", "rates 5", "report.acme 4", "report.acme 5", "report.initech 5"]
        assert shop.is_green()


@pytest.mark.parametrize("catch_up", [False, True])
def test_a_new_key_gets_the_former_schedule_of_its_family(catch_up):
    behavior = {"catch_up": catch_up}
    with shop_with(job("load", behavior=behavior), REPORT, total(6), keys=["acme"]) as shop:
        shop.remove("acme", 5)
        shop.deploy(job("load", 3, behavior=behavior))
        shop.ran(march(7))
        shop.add("globex")
        shop.ran()
        shop.backfill(6, 6)
        shop.do("repair --all --yes")
        assert shop.written() == {1: 110, 2: 220, 3: 330, 4: 440, 5: 550, 6: 600}
        assert shop.is_green()


@pytest.mark.parametrize("late", ["k00", "k29"])
def test_among_thirty_keys_one_late_row_reruns_one_total(late):
    load = job("load", writes=["raw.orders"], behavior={"lookback": "2d", "compare_data": True})
    summed = total(needs=["load"], behavior={"on_stale": "run"})
    with shop_with(load, summed, keys=[f"k{number:02}" for number in range(30)], day=3) as shop:
        shop.late[late, 2] = 7
        assert [task for task in shop.ran(march(4)) if task.startswith("total")] == ["total 2", "total 3"]
        assert shop.written() == {1: 30, 2: 67, 3: 90}
        assert shop.is_green()
