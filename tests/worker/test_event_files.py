"""An attempt works only on the version of a local file that its event names."""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from agent.jobspec.bundle import Bundle
from agent.runtable.rows.model import InstanceState, Origin, Reason
from agent.worker.attempt import EndNote
from agent.worker.event_files import EventFiles, Obstacle
from executors.base import Mount
from prime._file_events import event_body
from prime._file_listing import local_file
from tests.migrations.jobs import SQL, parsed
from tests.runtable.builders import Driver, task

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="only Linux has inotify")
SUCCESS = EndNote(None, 0, "", 1, 2, {}, None)


class Load:
    """The run of a file, whose second step is about to start."""

    def __init__(self, folder: Path, *allow: str, origin: Origin = Origin.EVENT) -> None:
        self.path = folder / "a.csv"
        self.path.write_text("1\n")
        self.event = event_body(local_file(str(self.path)))
        self.job = parsed(SQL | {"trigger": {"files": "/inbox"}, "allow": allow})
        self.driver = driver = Driver().found()
        driver.submit(task("first"), task("second"), origin=origin)
        self.run = driver.run()
        self.attempt: Any = SimpleNamespace(key=("r1", "second", 1), instance="second", executor="process")
        self.files = EventFiles()

    @property
    def _bundle(self) -> Bundle:
        return Bundle(job=self.job, project="p", namespace="n", plugins={}, params={"event": self.event})

    def begin(self, *mounts: Mount, has_later: bool = False) -> Obstacle | None:
        return asyncio.run(self.files.begin(self.attempt, self.run, self._bundle, mounts, has_later=has_later))

    def end(self) -> EndNote:
        return asyncio.run(self.files.end(self.attempt, self.run, self._bundle, SUCCESS))


def resend(path: Path) -> None:
    path.write_text("1\n2\n")


def swap(path: Path) -> None:
    resend(path.with_suffix(".tmp"))
    path.with_suffix(".tmp").rename(path)


def archive(path: Path) -> None:
    path.rename(path.with_suffix(".done"))


def bring_back(path: Path) -> None:
    path.with_suffix(".done").rename(path)


def append_to_archived(path: Path) -> None:
    with path.with_suffix(".done").open("a") as file:
        file.write("2\n")


@pytest.mark.parametrize(
    ("events", "fails"),
    [
        ([], False),
        ([lambda path: path.chmod(0o600)], False),
        ([archive], False),
        ([archive, resend], False),
        ([Path.unlink, swap], False),
        ([archive, bring_back, Path.unlink], False),
        ([resend], True),
        ([resend, archive], True),
        ([swap, Path.unlink], True),
        ([Path.unlink, resend, archive], True),
        ([archive, append_to_archived], True),
    ],
)
def test_an_attempt_fails_if_it_may_have_had_another_version(tmp_path, events: list[Callable], fails: bool) -> None:
    load = Load(tmp_path)
    assert load.begin() is None
    for event in events:
        event(load.path)
    assert load.end().reason == (Reason.EXECUTOR_ERROR if fails else None)


def test_a_change_is_noticed_after_a_restart_of_the_agent(tmp_path: Path) -> None:
    load = Load(tmp_path)
    resend(load.path)
    assert load.end().reason == Reason.EXECUTOR_ERROR


@pytest.mark.parametrize(
    ("first", "allow", "reason"),
    [
        (InstanceState.PENDING, (), Reason.CONDITION),
        (InstanceState.PENDING, ("changed_file",), Reason.CONDITION),
        (InstanceState.SUCCESS, (), Reason.EXECUTOR_ERROR),
        (InstanceState.SUCCESS, ("changed_file",), None),
    ],
)
def test_a_changed_file_skips_a_run_only_before_its_first_success(tmp_path, first, allow, reason) -> None:
    load = Load(tmp_path, *allow)
    load.run.instances[0].state = first
    resend(load.path)
    obstacle = load.begin()
    assert (obstacle and obstacle.reason) == reason


def test_a_file_that_is_older_than_the_event_fails_the_run_because_no_other_will_follow(tmp_path: Path) -> None:
    load = Load(tmp_path)
    load.event["modified"] = "9000-01-01T00:00:00Z"
    assert load.begin().reason is Reason.EXECUTOR_ERROR


def test_a_manual_run_reads_whatever_is_there(tmp_path: Path) -> None:
    load = Load(tmp_path, origin=Origin.MANUAL)
    resend(load.path)
    assert (load.begin(), load.end()) == (None, SUCCESS)


def test_a_containers_file_is_checked_only_in_a_volume(tmp_path: Path) -> None:
    load = Load(tmp_path)
    load.attempt.executor = "docker"
    resend(load.path)
    assert (load.begin(), load.end()) == (None, SUCCESS)
    load.event["path"] = "/inbox/a.csv"
    assert load.begin(Mount(tmp_path, "/inbox")).reason is Reason.CONDITION


def test_a_remote_files_run_gives_way_to_the_next_version_until_it_has_begun(tmp_path: Path) -> None:
    load = Load(tmp_path)
    load.event["path"] = "s3://drop/a.csv"
    assert (load.begin(), load.end()) == (None, SUCCESS)
    assert load.begin(has_later=True).reason is Reason.CONDITION
    load.driver.plan()
    load.driver.start("first")
    assert load.begin(has_later=True) is None
