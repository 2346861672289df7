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

import pytest

from agent.api.all_routes import ROUTES
from agent.runtable.rows.catalog_rows import Role
from tests.days.warehouse import left_out
from tests.days.warehouse.mutants import MUTANTS
from tests.days.warehouse.projects import Author
from tests.days.warehouse.specs import document
from tests.days.warehouse.timetables import Timetable, short
from tests.days.warehouse.users import ACTIONS
from tests.framework.effort import effort
from tests.reference.keys import JOB

pytestmark = pytest.mark.no_cover

SEEDS = effort(short=(0, 1, 5), long=(0, 1, 2, 5))  # every sixth seed, from 5 on, has workspaces
HARNESS = {"__main__", "api", "cluster", "mutants", "run", "shared_files", "test_warehouse", "work"}


def warehouse(*arguments: object) -> str:
    """Return the output of the program, which must exit with 0."""
    command = [sys.executable, "-m", "tests.days.warehouse", *map(str, arguments)]
    asked = subprocess.run(command, capture_output=True, text=True, check=False)
    assert asked.returncode == 0, asked.stdout + asked.stderr
    return asked.stdout


@pytest.mark.system
@pytest.mark.slow
def test_the_warehouse_agrees_with_prime_whatever_users_do() -> None:
    counts = json.loads(warehouse("--counts", "--seeds", *SEEDS).splitlines()[-1])
    assert counts["tasks"] > 50 * len(SEEDS)
    often = (
        "deaths",
        "deploy",
        "rollBack",
        "unchanged jobs",
        "renameJob",
        "retryRun",
        "clearRun",
        "markInstance",
        "createReplay",
        "repaired ticks",
    )
    assert [name for name in often if name not in counts] == []


@pytest.mark.system
@pytest.mark.slow
@pytest.mark.parametrize("first", range(0, effort(short=5, long=200), 5))
def test_repairs_after_a_burst_of_actions_are_safe_and_end(first: int) -> None:
    assert " 0 failures" in warehouse("--days", 4, "--varied", "--seeds", *range(first, first + 5))


@pytest.mark.slow
@pytest.mark.system
def test_a_run_that_waits_behind_a_repair_keeps_a_deadline_p1() -> None:
    assert " 0 failures" in warehouse("--seeds", 41, "--days", 2, "--burst", 3, "--busy")


@pytest.mark.system
@pytest.mark.slow
@pytest.mark.skipif(effort(short=True, long=False), reason="`make long` runs it")
def test_a_seed_is_the_same_story_each_time() -> None:
    one, other, _summary = warehouse("--everything", "--seeds", 0, 0).split("\n\n")
    assert one == other


@pytest.mark.system
@pytest.mark.slow
@pytest.mark.parametrize("name", effort(short=list(MUTANTS)[:1], long=list(MUTANTS)))
def test_a_fault_whose_mend_is_taken_out_is_found(name: str) -> None:
    (failure,) = (line for line in warehouse("--bug", name).splitlines() if line.startswith("seed "))
    assert MUTANTS[name].finding in failure


@pytest.mark.parametrize("name", MUTANTS)
def test_each_mutant_changes_names_that_exist(name: str) -> None:
    assert [attribute for owner, attribute, _value in MUTANTS[name].patches() if not hasattr(owner, attribute)] == []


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
    specs = [author.revised(author.new(), date(2026, 3, 2)) for _ in range(500)]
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
