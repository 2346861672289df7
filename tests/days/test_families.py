"""Applying, selecting, renaming and deleting job families, and the changes that are rejected."""

from __future__ import annotations

import pytest

from agent.service.jobs.partitions import checks, sets
from tests.days.customers import LOAD, REPORT, TOTAL, date, files, job, march, shop_with, total
from tests.days.warehouse.api import Refused

pytestmark = pytest.mark.system


def refusal(action, *arguments, **options):
    with pytest.raises(Refused) as raised:
        action(*arguments, **options)
    return raised.value.code


def names(shop, **query):
    return [one["name"] for one in shop.call("listProjectJobs", query)["jobs"]]


def upstreams(shop, name):
    return [upstream for _project, upstream in shop.cluster.table.graph.upstreams(("shop", name))]


def listing(*keys):
    return LOAD | {"partitions": keys}, REPORT | {"partitions": keys}, TOTAL


def test_a_key_leaves_a_fixed_list_only_with_prune_and_returns_when_listed_again():
    with shop_with(*listing("acme", "globex"), keys=[]) as shop:
        shop.deploy(*listing("acme"))
        shop.ran(march(5))
        shop.deploy(*listing("acme"), prune_partitions=True)
        shop.deploy(*listing("acme"))
        shop.ran(march(6))
        assert (shop.written()[4], shop.written()[5]) == (440, 50)
        assert shop.is_green()
        shop.deploy(*listing("acme", "globex", "initech"))
        assert shop.troubles() == (2 + 10, 0)
        shop.do("repair --all --yes")
        assert shop.written() == {day: day * 1110 for day in range(1, 6)}


def test_jobs_can_be_applied_before_the_family_that_they_read():
    with shop_with(TOTAL, REPORT, loaded=False) as shop:
        shop.deploy(LOAD)
        shop.ran(march(5))
        assert shop.written() == {4: 440}


def test_names_select_families_or_members_and_patterns_never_match_keys():
    with shop_with() as shop:
        assert names(shop, jobs="load") == names(shop, jobs="*d") == ["load.acme", "load.globex"]
        assert names(shop, jobs="load", partitions="acme", downstream=True) == ["load.acme", "report.acme", "total"]
        assert refusal(names, shop, jobs="*.acme") == "unknown_job"
        assert refusal(names, shop, partitions="hooli") == "unknown_partition"
        assert refusal(shop.call, "submitRun", {}, job="load") == "partition_needed"
        run = shop.call("submitRun", {}, job="load.acme")["run"]
        member = shop.call("showJob", job="load.acme")["job"]
        assert (run["family"], run["partition"]) == (member["family"], member["partition"]) == ("load", "acme")


def test_replays_and_pipelines_of_one_key_reach_the_total():
    with shop_with() as shop:
        shop.call("createReplay", {"project": "shop", "job": "load.acme", "start": date(3), "downstream": True})
        assert shop.ran() == ["load.acme 2", "report.acme 2", "total 2"]
        shop.remove("globex", 3)
        shop.ran(march(5))
        assert (
            refusal(shop.call, "createReplay", {"project": "shop", "job": "load.globex", "start": date(5)})
            == "no_ticks"
        )
        shop.call("submitPipeline", {"scope": "upstream"}, job="total")
        assert shop.ran() == ["load.acme 4", "report.acme 4", "total 4"]
        assert shop.written() == {1: 110, 2: 220, 3: 330, 4: 40}


def test_inferred_dependencies_follow_each_key_and_fan_in_across_sets():
    own = "raw.orders_{{ .partition }}"
    chosen = '{{ if eq .partition "acme" }}raw.vip{{ else }}raw.other{{ end }}'
    with shop_with(job("load", writes=[own, "raw.all"]), job("extra", writes=[chosen]), loaded=False) as shop:
        shop.deploy(job("report", reads=[own]), total(needs=[], reads=["raw.orders_globex", "raw.vip"]))
        shop.deploy(job("region", partitions=["acme"], reads=["raw.all"]))
        assert upstreams(shop, "report.acme") == ["load.acme"]
        assert upstreams(shop, "total") == ["extra.acme", "load.globex"]
        assert upstreams(shop, "region.acme") == ["load.acme", "load.globex"]


def test_a_renamed_family_keeps_its_history_and_its_readers():
    with shop_with() as shop:
        shop.do("job rename load fetch --project shop")
        shop.do("job rename report digest --project shop")
        assert shop.backfill(1, 3) == []
        shop.add("initech", first=3)
        shop.do("repair --all --yes")
        shop.ran(march(5))
        assert shop.written() == {1: 110, 2: 220, 3: 3330, 4: 4440}
        assert shop.is_green()


def test_a_deleted_family_leaves_its_set_and_repeats_no_day_when_it_returns():
    with shop_with(LOAD) as shop:
        assert refusal(shop.call, "deleteJob", namespace="n", job="load.acme") == "partition_member"
        shop.call("deleteJob", namespace="n", job="load")
        assert names(shop) == []
        shop.deploy(LOAD)
        assert (names(shop), shop.backfill(1, 3)) == (["load.acme", "load.globex"], [])


def test_new_members_of_a_disabled_family_start_disabled():
    with shop_with(LOAD, keys=["acme"]) as shop:
        shop.do("job disable load --project shop --reason migration")
        shop.add("globex")
        assert shop.ran(march(5)) == []
        shop.do("job enable load --project shop")
        assert shop.ran(march(6)) == ["load.acme 5", "load.globex 5"]


def test_a_family_adopts_the_jobs_of_a_loop_with_their_history():
    with shop_with(job("load.acme", partitions=None), job("load.hooli", partitions=None)) as shop:
        assert refusal(shop.deploy, LOAD) == "partition_member"
        shop.add("hooli")
        shop.deploy(LOAD)
        assert shop.do("repair --all --yes") == ["load.globex 1", "load.globex 2", "load.globex 3"]
        assert shop.backfill(1, 3) == []


def test_code_and_revisions_are_recorded_per_key():
    with shop_with(LOAD) as shop:
        edited = job("load")
        edited["task"]["config"]["STYLE"] = "new"
        (plan,) = shop.call("planJobs", {"specs": files([edited])}, namespace="n")["jobs"]
        assert (plan["effect"], plan["code"]["command"]) == ("changed", "prime repair load --old-code")
        shop.deploy(edited)
        shop.add("initech")
        shop.do("repair --yes")
        assert shop.do("repair load.acme --old-code --yes") == ["load.acme 1", "load.acme 2", "load.acme 3"]
        assert shop.do("repair load --old-code --yes") == ["load.globex 1", "load.globex 2", "load.globex 3"]
        (plan,) = shop.call("planJobs", {"specs": files([edited | {"revision": 2}])}, namespace="n")["jobs"]
        (revision,) = shop.call("planDependencies", {"drafts": [plan["draft"]]})["revisions"]
        assert (revision["job"], revision["ticks"]) == ("shop/load", 9)
        shop.deploy(edited | {"revision": 2})
        assert shop.troubles() == (0, 9)


def test_partitions_can_change_only_until_a_tick_has_run():
    with shop_with(job("load", partitions=None), loaded=False) as shop:
        for partitions, expected in ((["eu"], ["load.eu"]), (None, ["load"]), ("empty", [])):
            shop.deploy(job("load", partitions=partitions))
            assert names(shop) == expected
        shop.deploy(LOAD)
        shop.backfill(1, 1)
        for partitions in (None, ["acme"], "empty"):
            assert refusal(shop.deploy, job("load", partitions=partitions)) == "spec_invalid"
        assert refusal(shop.deploy, LOAD, namespace="other", move=True) == "spec_invalid"


def test_plan_and_apply_reject_jobs_that_do_not_fit_a_family():
    rejected = [
        ("partition_member", "n", job("load.acme", partitions=None)),
        ("partition_member", "n", job("load.future", partitions=None)),
        ("spec_invalid", "n", job("mail", "load", needs=["load"], partitions=None)),
        ("spec_invalid", "n", job("mail", needs=["load"], partitions="regions")),
        ("spec_invalid", "other", job("mail", needs=["load"])),
        ("spec_invalid", "n", job("mail", needs=["export"], partitions=["eu", "us"])),
        ("spec_invalid", "n", job("load", needs=["total"])),
        ("spec_invalid", "n", job("export", partitions=["EU"])),
    ]
    with shop_with(LOAD, REPORT, TOTAL, job("export", partitions=["eu"]), loaded=False) as shop:
        before = names(shop)
        for code, namespace, spec in rejected:
            (plan,) = shop.call("planJobs", {"specs": files([spec])}, namespace=namespace)["jobs"]
            assert refusal(shop.call, "planWarnings", {"previews": [plan["preview"]]}) == code
            assert refusal(shop.deploy, spec, namespace=namespace) == code
        assert names(shop) == before


def test_a_request_stores_its_valid_keys_and_repeating_it_writes_nothing(monkeypatch):
    monkeypatch.setattr(sets, "MEMBERS_AT_A_TIME", 1)
    with shop_with(LOAD, keys=["en_US"], loaded=False) as shop:
        assert refusal(shop.add, "42", "New York", "en-us", "acme.com") == "invalid_partitions"
        assert names(shop) == ["load.42", "load.acme.com", "load.en_US"]
        index = shop.cluster.table.rows.index
        shop.add("42", first=2)
        assert shop.remove("unknown", 3)["notes"]
        assert shop.cluster.table.rows.index == index


@pytest.mark.parametrize(
    ("module", "limit", "value", "code"),
    [
        (sets, "KEYS_MAX", 2, "invalid_partitions"),
        (checks, "MEMBERS_MAX", 5, "invalid_partitions"),
    ],
)
def test_a_key_beyond_a_limit_is_rejected(monkeypatch, module, limit, value, code):
    monkeypatch.setattr(module, limit, value)
    with shop_with(loaded=False) as shop:
        assert refusal(shop.add, "initech") == code
        assert len(names(shop)) == 5


@pytest.mark.parametrize("keys", [(), ("acme",)])
def test_new_keys_follow_disable_all_and_enable_all(keys):
    with shop_with(LOAD, keys=keys, loaded=False) as shop:
        shop.do("job disable --all --reason maintenance -p shop")
        shop.add("globex", first=4)
        assert shop.ran(march(5)) == []
        shop.do("job enable --all -p shop")
        shop.add("initech", first=5)
        assert shop.ran(march(6)) == [f"load.{key} 5" for key in (*keys, "globex", "initech")]


def test_enabling_a_family_announces_no_catch_up_for_the_days_of_a_disabled_key():
    with shop_with(LOAD, loaded=False) as shop:
        shop.do("job disable load.acme --reason outage -p shop")
        shop.ran(march(5))
        code, output = shop.type("prime job enable load -p shop")
        assert (code, "catch_up" in output, shop.ran()) == (0, False, [])
