"""Reruns that keep finished steps, after a teardown hook or a mark. The tests check what the tasks wrote."""

import json
import re

import pytest

from tests.days.data import DAY
from tests.days.search.simulation import Simulation
from tests.days.warehouse.tasks import Attempt
from tests.days.warehouse.timetables import HOUR, MINUTE

pytestmark = pytest.mark.system

LOAD_DAY = "shop/load --day 2026-03-02"
REPAIR, RETRY = "prime repair shop/load --yes", f"prime run retry {LOAD_DAY}"
MARK = f"prime run mark {LOAD_DAY} failed --reason wrong"
SCHEDULE = {"interval": "0 2 * * *", "start_date": "2026-03-01"}


def container(role):
    return {"executor": "sim", "config": {"IMAGE": "none", "WORK": role}}


class Shop:
    """A cluster in which `stage` copies the source to a folder, `publish` reads it, and `remove` empties it."""

    def __init__(self):
        self.simulation = Simulation(2 * DAY + 12, self._begin)
        self.source, self.staged, self.published = "rows", None, None
        self.failing, self.slow, self.started = set(), set(), []

    def _begin(self, environment):
        role = environment["WORK"]
        self.started.append(role)
        if role in ("stage", "remove"):
            self.staged = self.source if role == "stage" else None

        def ended(exit_code):
            if role == "publish" and exit_code == 0:
                self.published = self.staged

        return Attempt(5 * HOUR if role in self.slow else MINUTE, int(role in self.failing), {}, ended)

    def apply(self, **jobs):
        specs = ({"version": 3, "name": name, "owner": "me", "schedule": SCHEDULE, **job} for name, job in jobs.items())
        self.simulation.apply({"main": [{"path": f"{one['name']}/job.yaml", "yaml": json.dumps(one)} for one in specs]})

    def apply_steps(self, teardown="", **hook_keys):
        stage, publish = ({"task": "container", **container(role)} for role in ("stage", "publish"))
        job = {"window": {"size": "1d"}, "steps": {"stage": stage, "publish": publish | {"after": ["stage"]}}}
        if teardown:
            job["hooks"] = [{"name": "container", "hooktype": "teardown", **container(teardown), **hook_keys}]
        self.apply(load=job)

    def type(self, command):
        code, output = self.simulation.type(command)
        assert code == 0, output
        self.simulation.until(self.simulation.now + 0.25)
        return output

    def load(self, failing=(), slow=()):
        self.failing, self.slow = set(failing), set(slow)
        self.type(f"prime backfill {LOAD_DAY} --yes")
        self.failing, self.slow = set(), set()


@pytest.fixture
def shop():
    shop = Shop()
    with shop.simulation.running():
        yield shop


def advised(output):
    """Return the command at the end of the only warning."""
    (command,) = re.findall(r"warning: .*`(prime [^`]*)`", output)
    return command


@pytest.mark.parametrize(
    "command",
    [REPAIR, RETRY, f"{RETRY} --downstream", f"prime run clear {LOAD_DAY} --instance publish --latest"],
)
@pytest.mark.parametrize("keys", [{}, {"discards_steps": True}])
def test_all_steps_rerun_after_a_teardown(shop, command, keys):
    shop.apply_steps("remove", **keys)
    shop.load(failing=["publish"])
    assert "warning" not in shop.type(command)
    assert shop.published == "rows"


def test_a_repair_honours_discards_steps_that_was_corrected_after_the_failure(shop):
    shop.apply_steps("remove", discards_steps=False)
    shop.load(failing=["publish"])
    shop.apply_steps("remove", discards_steps=True)
    shop.type(REPAIR)
    assert shop.published == "rows"


def test_retrying_only_a_failed_teardown_reruns_no_step(shop):
    shop.apply_steps("remove", discards_steps=True)
    shop.load(failing=["remove"])
    shop.type(RETRY)
    assert shop.started == ["stage", "publish", "remove", "remove"]


@pytest.mark.parametrize("command", [f"{REPAIR} --stale", f"prime run clear {LOAD_DAY} --instance publish --latest"])
@pytest.mark.parametrize(("earlier", "stagings"), [("unlock", 1), ("remove", 2)])
def test_opting_out_after_the_failure_keeps_the_steps_only_if_the_same_hook_ran(shop, command, earlier, stagings):
    shop.apply_steps(earlier)
    shop.load(failing=["publish"])
    shop.apply_steps("unlock", discards_steps=False)
    shop.type(command)
    assert (shop.started.count("stage"), shop.published) == (stagings, "rows")


@pytest.mark.parametrize("command", [REPAIR, RETRY])
def test_a_teardown_that_opts_out_repeats_no_side_effect(shop, command):
    shop.apply_steps("unlock", discards_steps=False)
    shop.load(failing=["publish"])
    assert "warning" not in shop.type(command)
    assert (shop.started.count("stage"), shop.published) == (1, "rows")


@pytest.mark.parametrize("command", ["prime repair --all --yes", RETRY])
@pytest.mark.parametrize("state", ["running", "failed", "cancelled", "marked", "success"])
def test_a_mark_discards_the_finished_steps_of_a_run_in_any_state(shop, state, command):
    shop.apply_steps()
    shop.load(**{"failed": {"failing": ["publish"]}, "success": {}}.get(state, {"slow": ["publish"]}))
    if ending := {"cancelled": f"prime run cancel {LOAD_DAY}", "marked": MARK}.get(state):
        shop.type(ending)
    assert "warning" not in shop.type(f"{MARK} --discard-steps")
    shop.source = "corrected"
    shop.type(command)
    assert shop.published == "corrected"


def test_marking_a_hung_run_repeats_no_side_effect_as_in_0_26(shop):
    shop.apply_steps()
    shop.load(slow=["publish"])
    shop.type(MARK)
    shop.type(REPAIR)
    assert (shop.started.count("stage"), shop.published) == (1, "rows")


@pytest.mark.parametrize("commands", [[MARK], [MARK, REPAIR], [MARK, "prime repair shop/load --dry-run"]])
def test_a_plain_mark_and_its_plan_name_the_kept_steps_and_the_command_that_reruns_them(shop, commands):
    shop.apply_steps()
    shop.load(slow=["publish"])
    *_, output = map(shop.type, commands)
    assert re.search(r"warning: .*\bstage\b", output)
    shop.source = "corrected"
    shop.type(advised(output))
    assert shop.published == "corrected"


@pytest.mark.parametrize("arguments", ["success", "failed --instance publish"])
def test_only_a_whole_run_that_is_marked_as_failed_can_discard_steps(shop, arguments):
    shop.apply_steps()
    shop.load(slow=["publish"])
    code, output = shop.simulation.type(f"prime run mark {LOAD_DAY} {arguments} --discard-steps")
    assert (bool(code), "(invalid)" in output) == (True, True)
    assert shop.simulation.has_runs


@pytest.mark.parametrize("options", ["-p shop --yes", "-p shop --dry-run", "shop/report --yes"])
def test_a_backfill_without_a_disabled_first_load_prints_the_command_that_includes_it(shop, options):
    load = {"state": {"last": 0}, "writes": ["raw.tickets"], "task": {"name": "container", **container("stage")}}
    report = {"reads": ["raw.tickets"], "task": {"name": "container", "window": {"size": "1d"}, **container("publish")}}
    shop.apply(load=load, report=report)
    shop.type("prime job disable --all -p shop --reason history")
    output = shop.type(f"prime backfill {options} --day 2026-03-02")
    assert shop.started == (["publish"] if "--yes" in options else [])
    assert "warning" not in shop.type(f"{advised(output)} --yes")
    assert shop.published == "rows"
