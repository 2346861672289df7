"""A pytest plugin that marks the tests selected by folder, fixture or parameter.

All other markers are in the test files. A pattern is a prefix of a test's id below `tests/`, in which `*` matches any
text.

PYTEST_DONT_REWRITE: `tests/framework/lanes.py` imports this plugin before pytest starts.
"""

from __future__ import annotations

import functools
import os
import re
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import pytest

from tests.framework.effort import effort

ROOT: Final = Path(__file__).parents[1]

# Costly tests, which only `scripts/check all` runs. A pattern with `!` is an exception.
SYSTEM: Final = (
    # Real agents, containers and browsers, except the README and a killed leader.
    "e2e/",
    "!e2e/documents/test_first_steps.py::test_the_readme",
    "!e2e/test_cluster.py::test_a_leader_is_killed",
    # Simulations and searches from seeds.
    "chaos/",
    "consensus/test_simulator.py",
    "gossip/test_cluster.py",
    "leader/test_repair_waking.py",
    "leases/test_lease_simulation.py",
    "runtable/assignment/test_memory.py",
    "runtable/runs/test_losses.py::test_every_order_of_loss",
    # Data tracking scenarios, which play many days on a simulated agent.
    "api/routes/test_*_models.py",
    "api/routes/test_blocked_work.py",
    "api/routes/test_changed_schedules.py",
    "api/routes/test_days_again.py",
    "api/routes/test_first_loads.py",
    "api/routes/test_problems.py",
    "api/routes/test_repair_",
    "api/routes/test_tables.py",
    "days/stale/",
    "days/test_builds.py",
    # Tests that start a process for almost every case, or that wait for disks and sockets.
    "backup/test_scheduled.py",
    "consensus/disk/test_wal.py",
    "executors/local/",
    "executors/test_contract.py",
    "executors/test_failing_supervisor.py",
    "executors/test_run_as.py",
    "executors/test_supervisor.py",
    "plugins/test_airflow_mounts.py",
    "plugins/test_functions.py",
    "project/test_data_reports.py",
    "replication/test_driver.py",
    "transport/test_wire.py",
    "worker/test_*_collector.py",
    "worker/test_confinement.py",
    "worker/test_engine.py",
    "worker/test_orphans.py",
)
SYSTEM_FILE: Final = re.compile(r"^pytestmark = .*\bpytest\.mark\.system\b", re.MULTILINE)

# The tests that also run on Airflow 2 in CI. `make long` runs all on every version.
AIRFLOW_2: Final = (
    "e2e/dags/test_home.py",
    "e2e/dags/test_moving.py::test_validate_lists",
    "e2e/dags/test_runs.py::test_a_catch_up",
    "e2e/dags/test_runs.py::test_a_task_waits_for_itself",
    "e2e/dags/test_runs.py::test_a_warm_task",
    "e2e/dags/test_runs.py::test_habits_of_airflow_2",
    "e2e/dags/test_runs.py::test_later_tasks_and_runs",
    "e2e/dags/test_runs.py::test_values_a_mapped_task",
    "e2e/dags/test_runs.py::test_without_mounts",
)
BEFORE_HOUR_S: Final = 60


@functools.cache
def compiled(*patterns: str) -> re.Pattern[str]:
    """Return an expression that matches the ids of these tests."""
    either = {
        is_exception: "|".join(
            re.escape(one.removeprefix("!")).replace(r"\*", ".*") for one in patterns if (one[0] == "!") == is_exception
        )
        or "(?!)"
        for is_exception in (False, True)
    }
    return re.compile(f"tests/(?!{either[True]})(?:{either[False]})")


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--quick", action="store_true", help="import no file whose tests are all marked `system`")
    parser.addoption("--avoid-hour", action="store_true", help="start no test of real agents just before a full hour")


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "system: costly, so that only `scripts/check all` runs it")
    config.addinivalue_line("markers", "failover: tests failover or leases in real time; `make stalls` spares it")


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """With `--quick`, save the import of a file that `-m "not system"` would leave without tests."""
    if not config.getoption("quick") or collection_path.suffix != ".py" or ROOT not in collection_path.parents:
        return None
    return is_all_system(collection_path.relative_to(ROOT).as_posix()) or None


def is_all_system(file: str) -> bool:
    """Return whether every test in this file below `tests/` is marked `system`, without importing the file."""
    if SYSTEM_FILE.search((ROOT / file).read_text()):
        return True
    has_exception = any(pattern.startswith(f"!{file}") for pattern in SYSTEM)
    return not has_exception and compiled(*SYSTEM).match(f"tests/{file}") is not None


def pytest_itemcollected(item: pytest.Item) -> None:
    if compiled(*SYSTEM).match(item.nodeid) or _is_command_with_real_agent(item):
        item.add_marker("system")
    if _only_repeats_on_airflow_2(item) and effort(short="AIRFLOW_VERSIONS" not in os.environ, long=False):
        item.add_marker(pytest.mark.skip(reason="`make long` runs it"))


def _is_command_with_real_agent(item: pytest.Item) -> bool:
    return item.nodeid.startswith("tests/cli/") and "agent" in getattr(item, "fixturenames", ())


def _only_repeats_on_airflow_2(item: pytest.Item) -> bool:
    is_on_airflow_2 = compiled("e2e/dags/*[*2.11.").match(item.nodeid) is not None
    return is_on_airflow_2 and not compiled(*AIRFLOW_2).match(item.nodeid)


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_protocol(item: pytest.Item) -> Iterator[None]:
    """Start no test of real agents shortly before a full hour, at which schedules of examples and pages add runs."""
    left_s = -time.time() % 3600
    if item.config.getoption("avoid_hour") and item.get_closest_marker("e2e") and left_s < BEFORE_HOUR_S:
        time.sleep(left_s + 1)
    return (yield)
