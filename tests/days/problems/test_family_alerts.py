"""The keys of a job family share their alerts, even on a webhook."""

from __future__ import annotations

import msgspec
import pytest

from tests.days.data import DAY
from tests.days.problems.team import NIGHT, states, team_of
from tests.framework.effort import effort

pytestmark = pytest.mark.system

MANY = effort(short=30, long=500)


def add_keys(team, numbers):
    team.call("changePartitions", {"add": [{"key": f"k{one:03}"} for one in numbers]}, namespace="n", set="customers")


def pipeline(team, key_count, **behavior):
    team.job("load", partitions="customers")
    team.job("report", "load", partitions="customers")
    team.job("total", "report")
    for spec in team.specs.values():
        spec["behavior"] |= behavior
    team.minutes = dict.fromkeys(team.specs, 0.25)
    team.deploy()
    add_keys(team, range(key_count))


def news_at_rest(team):
    team.until_rest()
    return team.news()


def assert_one_entry(team, kind, alert):
    """Check that `prime problems` groups the keys as their alert does."""
    (entry,) = team.call("listProblems", {"consistent": True})[kind]
    assert (entry["job"], len(entry["members"])) == ("load", alert.problem.job_count)
    assert entry["command"] == alert.problem.command
    _code, shown = team.type("prime problems --limit 1")
    assert (shown.count(entry["command"]), "k000, k001" in shown, "not shown" in shown) == (1, True, False)


def size_of(event):
    return len(msgspec.json.encode(event.problem))


@pytest.mark.parametrize(("key_count", "reloaded"), [(3, 2), (22, 20), effort(short=(30, 30), long=(150, 150))])
def test_reloading_keys_sends_one_short_alert_whose_command_reruns_only_them(key_count, reloaded):
    with team_of("webhook") as team:
        pipeline(team, key_count)
        team.backfill(2, 2)
        assert not news_at_rest(team)
        team.backfill(2, 2, " ".join(f"load.k{number:03}" for number in range(reloaded)) + " --again")
        (opened,) = news_at_rest(team)
        assert (opened.problem.kind, opened.problem.job_count) == ("stale", reloaded)
        assert size_of(opened) < 1100
        assert states(team.obey([opened])) == {"gone": 1}
        assert (team.succeeded["report"], team.succeeded["total"]) == (key_count + reloaded, 2)


def test_a_revision_of_a_family_is_one_alert():
    with team_of("webhook") as team:
        pipeline(team, 3)
        team.backfill(2, 2)
        assert not news_at_rest(team)
        team.specs["load"]["revision"] = 2
        team.deploy()
        (opened,) = team.news()
        assert states(team.obey([opened])) == {"gone": 1}


def test_keys_that_fail_together_share_an_alert_and_a_later_one_opens_another():
    with team_of("webhook") as team:
        pipeline(team, 4)
        team.failing = {"load.k000", "load.k001"}
        team.until(NIGHT)
        (first,) = team.news()
        team.failing.add("load.k002")
        team.until(NIGHT + DAY)
        (second,) = team.news()
        assert (first.problem.jobs, second.problem.jobs) == (("shop/load.k000", "shop/load.k001"), ("shop/load.k002",))
        team.failing.clear()
        assert states(team.obey([second, first])) == {"gone": 2}


@pytest.mark.parametrize("key_count", [3, 25])
def test_a_failed_reload_of_one_key_sends_no_alert_about_the_other_keys(key_count):
    with team_of("webhook") as team:
        pipeline(team, key_count, on_stale="run")
        team.specs["load"]["behavior"]["lookback"] = "1d"
        team.deploy()
        team.backfill(2, 2)
        team.until(NIGHT)
        assert not team.news(0.1)
        team.failing = {"load.k000"}  # tonight's load has already started, so only the reload fails
        (opened,) = team.news(30)
        assert (team.succeeded["total"], opened.problem.jobs) == (2, ("shop/load.k000",))
        team.failing.clear()
        team.run(opened.problem.command)
        assert states(team.news()) == {"gone": 1}
        assert team.succeeded["total"] == 3
        team.check_closed()


def test_the_history_of_new_keys_is_one_alert():
    with team_of("webhook", ["problem"]) as team:
        pipeline(team, 1)
        team.backfill(1, 2)
        assert not news_at_rest(team)
        add_keys(team, range(1, MANY))
        (opened,) = team.news()
        assert size_of(opened) < 1400


def test_a_new_key_that_catches_up_sends_nothing():
    with team_of("webhook") as team:
        pipeline(team, 2, catch_up=True, on_stale="run")
        assert not news_at_rest(team)
        loads = team.succeeded["load"]
        add_keys(team, [2])
        assert not news_at_rest(team)
        assert team.succeeded["load"] == loads * 3 // 2 > 0
        team.check_closed()


@pytest.mark.parametrize("key_count", [2, 12])
def test_the_gaps_of_a_family_are_one_alert(key_count):
    with team_of("webhook") as team:
        team.job("load", partitions="customers")
        team.deploy()
        add_keys(team, range(key_count))
        team.backfill(0, 0)
        assert not news_at_rest(team)
        team.backfill(2, 2)
        (opened,) = news_at_rest(team)
        assert (opened.problem.kind, opened.problem.job_count) == ("uncovered", key_count)
        assert_one_entry(team, "grouped_uncovered", opened)
        assert states(team.obey([opened])) == {"gone": 1}


@pytest.mark.parametrize(("key_count", "dismisses"), [(2, False), (11, False), (11, True)])
def test_a_doubtful_day_of_a_family_is_one_alert(key_count, dismisses):
    with team_of("webhook", ["doubtful"]) as team:
        team.job("load", partitions="customers", writes=["raw.orders"])
        team.specs["load"]["schedule"] |= {"interval": "0 2 * * 5", "start_date": "2026-02-01"}  # NIGHT is a Friday
        team.specs["load"]["task"]["window"]["size"] = "7d"
        team.deploy()
        add_keys(team, range(key_count))
        team.outputs = {"rows": 1000}
        team.until(NIGHT + DAY)
        team.outputs = {"rows": 0}
        team.until(NIGHT + 8 * DAY)
        (opened,) = team.news()
        assert opened.problem.job_count == key_count
        assert_one_entry(team, "grouped_doubtful", opened)
        team.outputs = {"rows": 1000}
        team.run(opened.problem.advice[-1].split("`")[1] if dismisses else opened.problem.command)
        team.until(NIGHT + 10 * DAY)
        assert states(team.news()) == {"gone": 1}
