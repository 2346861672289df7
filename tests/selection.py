"""A plugin of pytest that gives tests their markers and their batch in `scripts/check`, by their paths.

A pattern is the beginning of a test's id below `tests/`, in which `*` stands for any text. A test can also carry the
markers itself.
"""

from __future__ import annotations

import functools
import re
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import pytest

ROOT: Final = Path(__file__).parent

# Costly tests, which only `scripts/check all` runs. A pattern with `!` is an exception.
SYSTEM: Final = (
    # Clusters of real agents.
    "e2e/chaos/",
    "e2e/stories/test_countries.py",
    "e2e/stories/test_downstream_replay.py",
    "e2e/stories/test_limits.py",
    "e2e/stories/test_notifications.py::test_a_new_leader",
    "e2e/stories/test_warehouse.py",
    "e2e/test_any_agent.py",
    "e2e/test_cluster_members.py",
    "e2e/test_fence.py",
    "!e2e/test_fence.py::test_the_work_of_an_agent_that_is_gone*[killed]",
    "e2e/test_key_rotation.py",
    "e2e/test_kill.py::test_work_whose_agent_is_killed",
    "e2e/test_links.py",
    "e2e/test_log_archive.py",
    "e2e/test_monitoring.py",
    "e2e/test_outputs.py::test_outputs_outlive",
    "e2e/test_recovery.py",
    "e2e/test_rehearsal.py",
    "e2e/test_rentals.py",
    "e2e/test_scaling.py",
    "e2e/test_schedules.py",
    "e2e/test_two_teams.py::test_all_agents_obey",
    "e2e/test_unfenceable.py",
    "e2e/test_workspace.py::test_runs_of_a_killed_agent",
    # Many processes.
    "cli/test_hints.py",
    "cli/test_suggested_commands.py",
    "cli/test_systems.py",
    "e2e/test_bad_input.py",
    "e2e/test_full_disk.py",
    "e2e/test_hostile_tasks.py",
    "executors/test_watchdog.py",
    "plain/test_commands.py",
    "testing/test_examples.py",
    "transport/test_hostile.py",
    # Containers and pods.
    "cli/test_job_exec.py::test_a_container",
    "e2e/test_docker_jobs.py::test_processes_and_containers",
    "e2e/test_docker_jobs.py::test_python_runs",
    "e2e/test_docker_jobs.py::test_tests_leave_no_containers",
    "e2e/test_hung_engine.py",
    "e2e/test_kubernetes.py",
    "executors/docker_engine/test_docker.py",
    "preflight/test_config_check.py::test_an_old_kernel",
    "preflight/test_config_check.py::test_docker",
    # The browser and the pages.
    "documents/test_pages.py::test_the_site",
    "e2e/console/",
    "!e2e/console/test_flows.py::test_a_failure_says_why",
    "!e2e/console/test_flows.py::test_a_job_is_run",
    "!e2e/console/test_types.py",
    "e2e/documents/",
    "!e2e/documents/test_first_steps.py",
    # Other programs: Airflow 2, dbt and databases.
    "api/server/test_conformance.py::test_every_route",
    "cli/test_sql_task.py",
    "e2e/dags/*[*2.1",
    "e2e/dags/test_moving.py",
    "e2e/test_dbt_models.py",
    "e2e/test_dbt_repairs.py",
    "plugins/test_dbt.py",
    "plugins/test_sql.py",
    "plugins/test_sql_mariadb.py",
    "store/test_archive_s3.py",
    "store/test_mirror.py::test_p5_a_writer_killed",
    "store/test_mirror.py::test_pgbouncer",
    # Earlier releases.
    "releases/test_data.py",
    "releases/test_logs.py",
    "releases/test_rules.py::test_the_types",
    "releases/test_upgrade.py",
    # Deliberate bugs, rare faults and large sizes.
    "chaos/test_chaos.py::test_a_bug",
    "chaos/test_chaos.py::test_ephemeral_agents",
    "chaos/test_chaos.py::test_work_that",
    "chaos/warehouse/test_warehouse.py::test_a_",
    "chaos/warehouse/test_warehouse.py::test_repairs_after_a_burst",
    "cli/test_unchanged_jobs.py::test_each_change",
    "consensus/disk/test_durable_log.py::test_p1_what_was_saved",
    "jobspec/test_steps.py::test_many_steps_can_each",
    "mutants/",
    "runtable/notify/test_notification_delivery.py::test_an_endpoint_that_is_dead",
    "runtable/test_growth.py",
)

# Tests of failover and leases in real time, in which `make stalls` pauses nothing.
FAILOVER: Final = (
    "e2e/chaos/",
    "e2e/console/test_flows.py::test_a_run_shows_that_its_agent_is_silent",
    "e2e/dags/test_outages.py",
    "e2e/test_any_agent.py",
    "e2e/test_cluster.py",
    "e2e/test_cluster_members.py",
    "e2e/test_events.py::*while_the_leader_dies",
    "e2e/test_fence.py",
    "e2e/test_hung_engine.py",
    "e2e/test_key_rotation.py",
    "e2e/test_kill.py::test_work_whose_agent_is_killed",
    "e2e/test_links.py",
    "e2e/test_log_archive.py",
    "e2e/test_outputs.py::test_outputs_outlive",
    "e2e/test_recovery.py",
    "e2e/test_rehearsal.py",
    "e2e/test_rentals.py::test_a_month",
    "e2e/test_scaling.py",
    "e2e/test_schedules.py",
    "e2e/test_unfenceable.py",
    "e2e/test_workspace.py::test_runs_of_a_killed_agent",
    "executors/test_watchdog.py",
    "releases/test_upgrade.py",
)

# The files that cover what the tests of the pure core leave out. Measuring doubles their time, so no others count.
CALLERS: Final = """
api/routes/test_backfills.py api/routes/test_catalog.py api/routes/test_own_window.py api/routes/test_period_clears.py
api/routes/test_pod_templates.py api/routes/test_repair_other_work.py api/routes/test_sessions.py
api/routes/test_steps.py cli/test_after.py cli/test_offline.py cli/test_saved_forms.py cli/test_team_grants.py
cli/test_warehouse_example.py leader/test_held_ticks.py leader/test_record_fills.py leader/test_schedule
leader/test_tick_record.py leader/test_time_set_back.py project/test_optimus.py service/jobs/test_optimus_defaults.py
service/problems/test_open_ticks.py
"""


@dataclass(frozen=True, slots=True)
class Batch:
    """The tests of one process. paths: how they begin below `tests/`, with spaces between. marker: they have it."""

    paths: str
    marker: str = ""

    def covers(self, path: str) -> bool:
        """Return whether the batch has this file, or all of this folder, apart from the marker."""
        return path.startswith(tuple(self.paths.split()) or "")


# A test belongs to the first batch that fits. The last one fits all.
BATCHES: Final = {
    "pages": Batch(" ".join(f"e2e/documents/test_{name}.py" for name in ("first_steps", "recipes", "tools", "usage"))),
    "machines": Batch("e2e/documents/"),
    "console": Batch("e2e/console/"),
    "stories": Batch("e2e/stories/"),
    "containers": Batch("e2e/", "docker"),
    "dags": Batch("e2e/dags/"),
    "clusters": Batch("e2e/chaos/ e2e/test_any_agent.py e2e/test_cluster e2e/test_recovery.py"),
    "leases": Batch("e2e/test_fence.py e2e/test_kill.py e2e/test_scaling.py e2e/test_schedules.py"),
    "agents": Batch("e2e/"),
    "docker": Batch("executors/docker_engine/ executors/test_watchdog.py", "docker"),
    "executors": Batch("executors/ plain/"),
    "core": Batch("jobspec/ runtable/"),
    "callers": Batch(CALLERS),
    "commands": Batch("cli/ project/ testing/"),
    "routes": Batch("api/routes/ leader/ rendering/ service/"),
    "servers": Batch("api/ releases/ store/ transport/ worker/"),
    "warehouse": Batch("chaos/warehouse/"),
    "simulation": Batch("chaos/"),
    "consensus": Batch("consensus/ gossip/ mutants/"),
    "others": Batch(""),
}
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


def batch_of(item: pytest.Item) -> str:
    """Return the name of a test's batch."""
    path = item.nodeid.removeprefix("tests/")
    fitting = (name for name, batch in BATCHES.items() if batch.covers(path))
    return next(name for name in fitting if not BATCHES[name].marker or item.get_closest_marker(BATCHES[name].marker))


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--batch", choices=list(BATCHES), help="run only the tests of this batch of scripts/check")
    parser.addoption("--listing", type=Path, metavar="FILE", help="write the ids of the selected tests to this file")


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "system: costly, so that only `scripts/check all` runs it")
    config.addinivalue_line("markers", "failover: tests failover or leases in real time; `make stalls` spares it")


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Import no file that cannot have a test of the batch."""
    if (wanted := config.getoption("batch")) is None or ROOT not in collection_path.parents:
        return None
    path = collection_path.relative_to(ROOT).as_posix() + "/" * collection_path.is_dir()
    for name, batch in BATCHES.items():
        if name == wanted:
            return None if batch.covers(path) or any(one.startswith(path) for one in batch.paths.split()) else True
        if batch.covers(path) and not batch.marker:
            break
    return True


def pytest_itemcollected(item: pytest.Item) -> None:
    for marker, patterns in (("system", SYSTEM), ("failover", FAILOVER)):
        if compiled(*patterns).match(item.nodeid):
            item.add_marker(marker)


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    if (wanted := config.getoption("batch")) is not None:
        items[:] = [item for item in items if batch_of(item) == wanted]
        for item in items:
            if item.get_closest_marker("e2e"):  # the gate of coverage counts no real agent
                item.add_marker("no_cover")


def pytest_collection_finish(session: pytest.Session) -> None:
    if (file := session.config.getoption("listing")) is not None:
        file.write_text("".join(f"{item.nodeid}\n" for item in session.items))


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_protocol(item: pytest.Item) -> Iterator[None]:
    """Start no test of real agents shortly before a full hour, at which schedules of examples and pages add runs."""
    left_s = -time.time() % 3600
    if item.config.getoption("batch") and item.get_closest_marker("e2e") and left_s < BEFORE_HOUR_S:
        time.sleep(left_s + 1)
    return (yield)
