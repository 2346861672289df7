"""Some seeds of the model warehouse (`make warehouse` runs more), and the faults that it must find.

Seeds run in processes of their own, because the order of sets is part of a run and must be fixed there.
"""

from __future__ import annotations

import ast
import json
import random
import subprocess
import sys
from collections.abc import Iterator
from datetime import date
from pathlib import Path
from typing import Any

import pytest

from agent.api.app import ROUTES
from agent.runtable.rows.catalog_rows import Role
from tests.chaos.warehouse import left_out
from tests.chaos.warehouse.mutants import MUTANTS
from tests.chaos.warehouse.projects import Author
from tests.chaos.warehouse.specs import document
from tests.chaos.warehouse.timetables import Timetable, short
from tests.chaos.warehouse.users import ACTIONS
from tests.effort import effort
from tests.reference.keys import JOB

pytestmark = pytest.mark.no_cover

SEEDS = (0, 1, 2, 5)  # every sixth seed, from 5 on, has workspaces
TANGLED = {  # seeds and their days, for cases that take too many steps to write down
    "a follower of a catch-up builds on a stale past": (31126, 14),
    "a missed tick lays a stale past bare": (31374, 7),
    "a skipped tick is missed, and its past waits in vain": (33493, 10),
    "an earlier repair does not wait for this one": (31574, 14),
    "a replay runs a skipped tick below one of its own": (40790, 14),
    "a follower catches up with its former timetable": (40939, 14),
    "the runs of a repair wait for slots longer than their time-out": (113167, 14),
    "an input turns stale as the tick below it is due": (33367, 3),
    "the rerun of a latest tick is skipped": (41195, 14),
    "runs that wait in vain keep their job's places": (41923, 14),
    "a tick has run before a due tick of a stopped schedule": (76842, 14),
    "a run is queued behind one that waits in vain": (95170, 14),
    "a replay repeats successes below a run that has ended": (96921, 13),
    "an input changes while another scheduler has the job of a failed run": (97273, 10),
}
BURSTS = {  # the same, with the number of a burst
    "much unfinished work": (70281, 4, 1),
    "other unfinished work": (70360, 4, 1),
    "a closed tick follows one that a replay runs": (74538, 13, 1),
    "a follower runs although its input may stay away": (76797, 13, 3),
    "a run waits at no gate, so the repair cannot end it": (74946, 10, 1),
    "a later run begins, and fails without an attempt": (90625, 4, 24, "--busy"),
    "a follower disables itself after a skipped tick": (91313, 14, 21, "--busy"),
    "a stopped follower is behind a catch-up": (91878, 4, 24, "--busy"),
    "a replay cancels its own run of a replaced tick": (92420, 13, 20, "--busy"),
    "a disabled tick of the past follows a failure": (92558, 10, 22, "--busy"),
    "a dismissed tick is due, and its schedule has stopped": (93280, 14, 1),
    "a marked task waits for its past": (93534, 4, 21, "--busy"),
    "a replay reruns a skipped tick after its past": (93969, 7, 24, "--busy"),
    "a replay has rerun the input of a skipped tick": (94382, 7, 24, "--busy"),
    "a replaced tick waits in vain": (94530, 14, 20, "--busy"),
    "a replay gives up a dismissed tick": (74388, 7, 1),
    "the ticks of a backlog cancel each other": (76896, 7, 2),
    "a tick follows while its schedule has disabled itself": (80879, 7, 3),
    "the run of a repair has never opened its workspace": (82271, 4, 5),
    "an earlier repair gives up an input": (76159, 4, 2),
    "a waiting later run overtakes an input": (84182, 4, 1),
    "a skip lets a waiting run begin before its past is repaired": (74535, 4, 3),
    "a catch-up builds on a tick that has yet to run again": (85163, 7, 5),
    "a replaced tick passes staleness on after the tick below has run": (84071, 7, 2),
    "a replay takes the success of a past behind missed ticks": (76123, 4, 3),
    "a replay fails on a tick that a later success has replaced": (85096, 10, 1),
    "other work rewrites the past behind a skipped tick": (86486, 7, 22, "--busy"),
    "an unfinished tick of an affected job ends open": (88175, 4, 20, "--busy"),
    "a replay has a replaced tick that others follow": (86716, 4, 24, "--busy"),
    "the success before a rerun becomes stale": (88467, 7, 23, "--busy"),
    "a task needs the outputs of a marked hook": (89344, 4, 21, "--busy"),
    "a follower of a failed tick gets a run after all": (89712, 4, 22, "--busy"),
    "waiting work needs an older tick of a job that needs only its latest": (89041, 7, 24, "--busy"),
    "a marked later tick has overtaken the queued run of an earlier repair": (96504, 4, 20, "--busy"),
    "a replaced tick follows a rerun": (96908, 13, 22, "--busy"),
    "a skipped input ends a replayed run before the repair comes": (97237, 13, 25, "--busy"),
    "a job stops following one that is behind": (97323, 13, 29, "--busy"),
    "the repaired latest tick frees a run before its replayed input": (97597, 7, 26, "--busy"),
    "a replay loses the success that stands for an input": (97789, 4, 3),
    "a manual run takes the place of a retried one": (97936, 7, 20, "--busy"),
    "a job has got dependencies since the run of a repair": (98169, 13, 29, "--busy"),
    "a rerun waits for the repair of its past": (98880, 13, 5),
    "a claimed run waits for its repair, not for a place": (99591, 14, 2),
    "a replay on which the repair relies waits behind a backlog": (113095, 7, 20, "--busy"),
    "a repair crowds a pool beyond the queue time-out": (113215, 14, 23, "--busy"),
    "a run waits for a time at which its input was deleted": (100260, 14, 2),
    "a later tick begins before the last item has ended": (100400, 10, 21, "--busy"),
    "a closed tick stays stale": (100118, 4, 0),
    "the past of a follower follows a tick that waits in vain": (101275, 4, 25, "--busy"),
    "a new tick cancels the run of an earlier repair": (111092, 10, 21, "--busy"),
    "a replay runs a replaced tick before its input is repaired": (112114, 4, 24, "--busy"),
    "a replay is ahead of a long catch-up": (113197, 14, 21, "--busy"),
    "a new tick skips itself beside the last item of a repair": (143006, 10, 21, "--busy"),
    "a repair extends the wait of a run that keeps its job's place": (142031, 7, 23, "--busy"),
    "only the spec of a replay still depends on the past": (147071, 13, 1),
    "a repair has the only place of a catch-up": (151117, 10, 1),
}
HARNESS = {"__main__", "api", "cluster", "mutants", "run", "shared_files", "test_warehouse", "work"}


def warehouse(*arguments: object) -> str:
    """Return the output of the program, which must exit with 0."""
    command = [sys.executable, "-m", "tests.chaos.warehouse", *map(str, arguments)]
    asked = subprocess.run(command, capture_output=True, text=True, check=False)
    assert asked.returncode == 0, asked.stdout + asked.stderr
    return asked.stdout


def within_effort(cases: dict[str, Any]) -> list[Any]:
    """Return cases as parameters. The longest stories take most of the time, so only `make long` runs them."""
    return [pytest.param(case, id=name) for name, case in cases.items() if case[1] <= effort(short=4, long=14)]


@pytest.mark.slow
def test_the_warehouse_agrees_with_prime_whatever_users_do() -> None:
    counts = json.loads(warehouse("--counts", "--seeds", *SEEDS).splitlines()[-1])
    assert counts["tasks"] > 50 * len(SEEDS)
    often = (
        "deaths",
        "applyJobs",
        "unchanged jobs",
        "renameJob",
        "retryRun",
        "clearRun",
        "markInstance",
        "createReplay",
        "repaired ticks",
    )
    assert [name for name in often if name not in counts] == []


@pytest.mark.slow
@pytest.mark.parametrize("case", within_effort(TANGLED))
def test_a_plan_holds_in_a_project_with_many_troubles_at_once(case: tuple[int, int]) -> None:
    seed, days = case
    assert " 0 failures" in warehouse("--seeds", seed, "--days", days)


@pytest.mark.slow
@pytest.mark.parametrize("case", within_effort(BURSTS))
def test_a_plan_holds_after_a_burst_of_actions(case: tuple[object, ...]) -> None:
    seed, days, *burst = case
    assert " 0 failures" in warehouse("--seeds", seed, "--days", days, "--burst", *burst)


@pytest.mark.slow
def test_a_repair_mends_the_ticks_below_one_that_a_new_tick_overtakes() -> None:
    assert " 0 failures" in warehouse("--seeds", 113057, 113248, 116242, "--days", 4)


def test_a_seed_is_the_same_story_each_time() -> None:
    one, other, _summary = warehouse("--everything", "--seeds", 0, 0).split("\n\n")
    assert one == other


@pytest.mark.slow
def test_each_fault_whose_mend_is_taken_out_is_found() -> None:
    failures = [line for line in warehouse("--bug", "all").splitlines() if line.startswith("seed ")]
    for mutant, failure in zip(MUTANTS.values(), failures, strict=True):
        assert mutant.finding in failure


def keys_of(value: object, path: str = "") -> Iterator[str]:
    """Yield the keys of a job file as docs/reference/job.md writes them."""
    if path in JOB:
        yield path
    elif isinstance(value, list):
        for item in value:
            yield from keys_of(item, f"{path}[]")
    elif isinstance(value, dict):
        for key, item in value.items():
            yield from keys_of(item, f"{path}.{'NAME' if path == 'params' else key}".lstrip("."))


def test_each_job_key_is_generated_or_left_out_with_a_reason() -> None:
    author = Author(random.Random(0), date(2026, 3, 2), workspaces=True)
    specs = [author.new() for _ in range(500)]
    names = {spec.table: spec.table for spec in specs}
    generated = {key for spec in specs for key in keys_of(document(spec, names))}
    blocks = tuple(key for key in left_out.KEYS if key.endswith("."))
    listed = {key for key in JOB if key.startswith(blocks)} | left_out.KEYS.keys() - set(blocks)
    assert JOB.keys() - generated == listed, "generate a new key in projects.py, or list it in left_out.py"


def test_each_changing_route_is_used_or_left_out_with_a_reason() -> None:
    changing = {route.name for route in ROUTES if route.method != "GET" and route.role is not Role.VIEWER}
    used = {name for _weight, names in ACTIONS.values() for name in names}
    assert changing - used == left_out.ROUTES.keys(), "use a new route in users.py, or list it in left_out.py"


def test_the_model_and_its_checks_import_nothing_of_the_product() -> None:
    for path in Path(__file__).parent.glob("*.py"):
        nodes = list(ast.walk(ast.parse(path.read_text())))
        imported = [node.module for node in nodes if isinstance(node, ast.ImportFrom)]
        imported += [alias.name for node in nodes if isinstance(node, ast.Import) for alias in node.names]
        assert path.stem in HARNESS or not any(str(name).startswith("agent") for name in imported), path


def test_the_model_has_the_ticks_of_the_manual() -> None:
    ticks = Timetable(date(2024, 11, 1), (2,), end=date(2024, 11, 5)).ticks
    assert list(map(short, ticks)) == ["11-02 02:00", "11-03 02:00", "11-04 02:00", "11-05 02:00"]
