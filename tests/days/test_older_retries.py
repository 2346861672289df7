"""Commands do not restore old data unasked, and do not report success for ticks that they left out."""

import json

import pytest

from tests.days.data import DAY
from tests.days.search.simulation import Attempt, Simulation
from tests.days.search.stories import MINUTE

FIRST, SECOND = "shop/load --day 2026-03-02", "shop/load --day 2026-03-03"
SCHEDULE = {"start_date": "2026-03-01", "interval": "0 2 * * *"}


class Shop:
    """A daily load whose first day has failed, and whose second day has succeeded."""

    def __init__(self):
        self.simulation = Simulation(3 * DAY + 12, self._begin)
        self.failing, self.started = set(), []

    def _begin(self, environment):
        self.started.append(environment["WORK"])
        return Attempt(MINUTE, int(environment["WORK"] in self.failing), {}, lambda _exit_code: None)

    def apply(self, **keys):
        task = {"name": "container", "executor": "sim", "config": {"IMAGE": "none", "WORK": "load"}}
        hook = task | {"instance": "tell", "hooktype": "post", "config": {"IMAGE": "none", "WORK": "tell"}}
        job = {"version": 3, "name": "load", "owner": "me", "schedule": SCHEDULE, "hooks": [hook], **keys}
        job["task"] = task | {"window": {"size": "1d"}}
        self.simulation.apply({"main": [{"path": "load/job.yaml", "yaml": json.dumps(job)}]})

    def begin(self, failing="load", **keys):
        self.apply(**keys)
        for day, failures in ((FIRST, {failing}), (SECOND, set())):
            self.failing = failures
            assert self.type(f"prime backfill {day} --yes")[0] == 0
        self.started.clear()

    def type(self, command):
        result = self.simulation.type(command)
        self.simulation.until(self.simulation.now + 0.25)
        return result


@pytest.fixture
def shop():
    shop = Shop()
    with shop.simulation.running():
        yield shop


@pytest.mark.parametrize("options", ["", "--all", "--latest", "--downstream"])
def test_the_retry_of_an_older_tick_needs_the_option(shop, options):
    shop.begin()
    code, output = shop.type(f"prime run retry {FIRST} {options}")
    assert (code, shop.started) == (4, [])
    assert "--older" in output
    assert shop.type(f"prime run retry {FIRST} {options} --older")[0] == 0
    assert shop.started == ["load", "tell"]


@pytest.mark.parametrize("runs", [FIRST, f"{FIRST} --latest", "--job load -p shop --from 2026-03-03"])
def test_clearing_an_older_tick_needs_the_option(shop, runs):
    shop.begin()
    code, output = shop.type(f"prime run clear {runs}")
    assert (code, shop.started) == (4, [])
    assert "--older" in output
    assert shop.type(f"prime run clear {runs} --older")[0] == 0
    assert shop.started == ["load", "tell"]


def test_the_latest_tick_needs_no_option(shop):
    shop.begin()
    assert shop.type(f"prime run retry {SECOND} --all")[0] == 0


def test_a_job_that_needs_all_ticks_needs_no_option(shop):
    shop.begin(behavior={"needs_ticks": "all"})
    assert shop.type(f"prime run retry {FIRST}")[0] == 0
    assert shop.started == ["load", "tell"]


def test_a_retry_of_only_a_hook_needs_no_option(shop):
    shop.begin(failing="tell")
    assert shop.type(f"prime run retry {FIRST}")[0] == 0
    assert shop.started == ["tell"]


def test_the_suggested_retry_of_an_older_tick_works(shop):
    shop.begin(failing="tell")
    shop.apply(env={"TEAM": "sales"})
    shop.failing = {"tell"}
    _code, output = shop.type(f"prime run clear {FIRST} --instance tell")
    (command,) = (part for part in output.split("`") if part.startswith("prime run retry"))
    code, output = shop.type(command)
    assert code == 0, output


@pytest.mark.parametrize(
    ("options", "code"), [("--yes --wait", 1), ("--yes", 0), ("--dry-run --wait", 0), ("--yes --wait --except load", 0)]
)
def test_a_repair_that_waits_fails_if_it_leaves_out_a_missing_tick(shop, options, code):
    shop.begin()
    assert shop.type(f"prime repair -p shop {options}")[0] == code
    assert shop.started == []


@pytest.mark.parametrize(("options", "code"), [("", 1), ("--older", 0)])
def test_a_backfill_that_waits_fails_if_it_leaves_out_one_of_its_days(shop, options, code):
    shop.begin()
    shop.failing = set()
    assert shop.type(f"prime backfill {FIRST} --yes {options}")[0] == 0
    assert shop.type(f"prime backfill {FIRST} --yes --wait")[0] == code


@pytest.mark.parametrize(
    ("selection", "code"), [("-p shop", 0), ("shop/load", 1), ("--include shop/load@2026-03-03", 1)]
)
def test_a_tick_that_needs_stale_fails_only_a_repair_that_selects_it(shop, selection, code):
    shop.begin(failing="")
    assert shop.type(f"prime run mark {SECOND} failed --reason wrong")[0] == 0
    assert shop.type(f"prime repair {selection} --yes --wait")[0] == code
    assert shop.started == []


@pytest.mark.parametrize(("options", "code"), [("", 0), ("--stale", 1), ("--problem {id}", 1)])
def test_a_stale_tick_fails_only_a_repair_that_asks_for_it(shop, options, code):
    shop.begin(failing="")
    shop.apply(revision="2")
    assert shop.type(f"prime repair {SECOND} --stale --yes")[0] == 0
    (stale,) = json.loads(shop.type("prime problems -p shop -o json")[1])["stale"]
    assert shop.type(f"prime repair -p shop {options.format(id=stale['id'])} --yes --wait")[0] == code


def test_a_failed_manual_run_makes_its_day_stale_until_that_is_repaired(shop):
    shop.begin(failing="")
    shop.failing = {"load"}
    assert shop.type("prime job run load -p shop --day 2026-03-03")[0] == 0
    code, output = shop.type("prime problems -p shop --strict -o json")
    (stale,) = json.loads(output)["stale"]
    assert (code, stale["failed_run"], stale["stale_ticks"]) == (1, True, 1)
    shop.failing = set()
    assert shop.type(f"{stale['command']} --yes")[0] == 0
    assert shop.type("prime problems -p shop --strict")[0] == 0


def test_a_repair_succeeds_once_the_tick_is_dismissed(shop):
    shop.begin()
    assert shop.type(f"prime problems dismiss {FIRST} --reason unneeded")[0] == 0
    assert shop.type("prime repair shop/load --yes --wait")[0] == 0
