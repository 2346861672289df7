"""The division of tests into batches, each of which `tests/framework/lanes.py` runs in a process of its own."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Final

import pytest

from tests.framework.selection import compiled


@dataclass(frozen=True, slots=True)
class Group:
    """Tests that can share a process.

    Args:
        patterns: as in `tests/framework/selection.py`, with spaces between.
        marker: only tests with this marker belong to the group.
        files_max: the files of one batch. Small batches fill the lanes evenly, but each pays for its shared fixtures.
        nice: is added to the niceness of its processes. A negative value takes effect only for root.
        is_exclusive: it changes the host's network, so only one such batch runs at a time.
        is_measured: it counts for the gate of coverage.
        is_in_memory: its temporary files are in `/dev/shm`, if that has room.
    """

    name: str
    patterns: str
    marker: str = ""
    files_max: int = 30
    nice: int = 0
    is_exclusive: bool = False
    is_measured: bool = False
    is_in_memory: bool = False

    @property
    def is_filler(self) -> bool:
        """Whether it only uses the time in which the other batches wait."""
        return self.nice > 0

    def has(self, test: pytest.Item) -> bool:
        """Return whether the test fits this group."""
        if not compiled(*self.patterns.split()).match(test.nodeid):
            return False
        return not self.marker or test.get_closest_marker(self.marker) is not None


@dataclass(frozen=True, slots=True)
class Batch:
    """The tests of one process."""

    name: str
    group: Group
    tests: list[pytest.Item]


# The files that cover what the tests of the pure core leave out. Measuring doubles their time, so no others count.
CALLERS: Final = """
api/routes/test_backfills.py api/routes/test_catalog.py api/routes/test_own_window.py api/routes/test_period_clears.py
api/routes/test_pod_templates.py api/routes/test_repair_other_work.py api/routes/test_sessions.py
api/routes/test_steps.py cli/test_after.py cli/test_offline.py cli/test_saved_forms.py cli/test_team_grants.py
cli/test_warehouse_example.py leader/test_held_ticks.py leader/test_record_fills.py leader/test_schedule
leader/test_tick_record.py leader/test_time_set_back.py project/test_optimus.py service/jobs/test_optimus_defaults.py
days/problems/test_open_ticks.py
"""
PAGES: Final = " ".join(f"e2e/documents/test_{name}.py" for name in ("first_steps", "recipes", "tools", "usage"))
URGENT: Final = -5  # leases and elections must not wait for the other lanes
FILLER: Final = 10  # for tests that wait for no clock

# A test belongs to the first group that fits. The batches also start in this order: the longest first, and last those
# that only compute, so that no processor is idle at the end.
GROUPS: Final = (
    Group("pages", PAGES),
    Group("machines", "e2e/documents/", is_exclusive=True),
    Group("console", "e2e/console/"),
    Group("containers", "e2e/", marker="docker", is_exclusive=True),
    Group("docker", "executors/docker_engine/ executors/test_watchdog.py", marker="docker", is_exclusive=True),
    Group("failover", "e2e/ executors/ releases/", marker="failover", files_max=8, nice=URGENT),
    Group("dags", "e2e/dags/"),
    Group("agents", "e2e/ !e2e/stories/", files_max=12),
    Group("stories", "e2e/stories/"),
    Group("servers", "releases/ store/ transport/ worker/"),
    Group("plugins", "plugins/"),
    Group("executors", "executors/ plain/"),
    Group("callers", CALLERS, is_measured=True, is_in_memory=True),
    Group("commands", "cli/ project/ testing/"),
    Group("routes", "api/ days/problems/ days/stale/ leader/ rendering/ service/", files_max=12, is_in_memory=True),
    Group("others", "* !chaos/ !consensus/ !days/ !gossip/ !mutants/ !jobspec/ !runtable/"),
    Group("simulations", "chaos/ days/", files_max=1, nice=FILLER),
    Group("consensus", "consensus/ gossip/ mutants/", nice=FILLER),
    Group("core", "jobspec/ runtable/", nice=FILLER, is_measured=True),
)

# The parts that `scripts/check PART` runs in addition to the quick tests, with their groups. Each should take at most
# 15 minutes on two cores. The CI workflow has a job for each.
PARTS: Final = {
    "coverage": ("callers", "core"),
    "failover": ("failover",),
    "agents": ("agents", "stories", "servers"),
    "tasks": ("dags", "plugins", "executors", "commands"),
    "containers": ("containers", "docker", "routes", "others"),
    "pages": ("pages", "machines", "console"),
    "simulations": ("simulations", "consensus"),
}


def group_of(test: pytest.Item) -> Group:
    """Return the first group that the test fits."""
    return next(group for group in GROUPS if group.has(test))


def is_in_parts(test: pytest.Item, parts: Iterable[str]) -> bool:
    """Return whether one of the parts runs the test. Only the measured groups repeat their quick tests."""
    group = group_of(test)
    if not any(group.name in PARTS[part] for part in parts):
        return False
    return group.is_measured or test.get_closest_marker("system") is not None


def batches_of(tests: Iterable[pytest.Item]) -> list[Batch]:
    """Put each test into one batch, in which the tests keep their order."""
    members: dict[Group, list[pytest.Item]] = defaultdict(list)
    for test in tests:
        members[group_of(test)].append(test)
    return [batch for group in GROUPS for batch in _divided(group, members[group])]


def _divided(group: Group, tests: list[pytest.Item]) -> list[Batch]:
    files = sorted({test.path for test in tests})
    batches = []
    for number, first in enumerate(range(0, len(files), group.files_max), start=1):
        own_files = set(files[first : first + group.files_max])
        own_tests = [test for test in tests if test.path in own_files]
        batches.append(Batch(f"{group.name}-{number}", group, own_tests))
    return batches
