"""Commands do not restore old data unasked."""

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
