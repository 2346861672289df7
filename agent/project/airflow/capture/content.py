"""What a capture says about an Airflow. docs/design/capture.md describes the keys."""

from __future__ import annotations

import json
from collections.abc import Iterator
from datetime import datetime
from typing import Annotated, Any, Literal

import msgspec

from agent.migrations import old_captures
from agent.project.airflow.capture.events import CapturedConsumer, CapturedHistory
from agent.project.airflow.capture.frame import Damaged, unframed
from agent.project.airflow.capture.script import OF_THE_DATABASE, sentence_of
from agent.project.airflow.capture.successes import UnscheduledSuccess
from agent.util.text import listed

_Time = Annotated[datetime, msgspec.Meta(tz=True)]
_Version = Annotated[str, msgspec.Meta(pattern=r"^[23]\.\d+")]
_WITH_DATABASE = "capture the scheduler, and put its entrypoint before `python` if it sets the database or Fernet key"


class Result(msgspec.Struct, frozen=True, array_like=True):
    """A finished scheduled run or backfill run. due: its `run_after`, or on Airflow 2 the end of its data interval."""

    state: Literal["success", "failed"]
    due: _Time
    started_at: _Time
    finished_at: _Time


class CapturedDag(msgspec.Struct, frozen=True, kw_only=True):
    """A DAG of a running Airflow.

    Attributes:
        unfinished: the number of its running runs and its queued scheduled runs.
        results: oldest first.
        unscheduled: its last manual and asset-triggered successes, newest first.
    """

    file: str = ""
    paused: bool
    unfinished: int = 0
    results: tuple[Result, ...] = ()
    unscheduled: tuple[UnscheduledSuccess, ...] = ()


class Assets(msgspec.Struct, frozen=True, kw_only=True):
    """The state of assets by their names, their histories by URI or alias, and what waits for each DAG."""

    states: dict[str, dict[str, Any]] = {}
    histories: dict[str, CapturedHistory] = {}
    consumers: dict[str, CapturedConsumer] = {}


class Note(msgspec.Struct, frozen=True, kw_only=True):
    """Something that stays in Airflow. dag: "" = it concerns all DAGs."""

    dag: str = ""
    what: str

    def __str__(self) -> str:
        return sentence_of(self.dag, self.what)


class Capture(msgspec.Struct, frozen=True, kw_only=True):
    """A running Airflow. A part that is in `unread` is empty."""

    captured_at: _Time
    airflow: _Version
    python: _Version
    home: str
    dags_folder: str
    plugins_folder: str
    sqlite_folder: str = ""
    packages: tuple[str, ...] = ()
    environment: dict[str, str] = {}
    settings: dict[str, str] = {}
    files: dict[str, str] = {}
    folders: dict[str, str] = {}
    connections: dict[str, dict[str, Any]] = {}
    variables: dict[str, str] = {}
    pools: dict[str, int] = {}
    dags: dict[str, CapturedDag] = {}
    assets: Assets | None = None
    left_behind: tuple[Note, ...] = ()
    left_out: tuple[str, ...] = ()
    unread: dict[str, str] = {}

    def __repr__(self) -> str:
        return f"Capture(airflow={self.airflow!r})"  # a traceback must show no password

    def lacks(self) -> Iterator[str]:
        """Yield a sentence for each reason why parts are missing."""
        parts: dict[str, list[str]] = {}
        for part, reason in self.unread.items():
            parts.setdefault(reason, []).append(part)
        for reason, names in parts.items():
            needs_database = not set(names).isdisjoint((*OF_THE_DATABASE, "assets", "left_behind"))
            cure = _WITH_DATABASE if needs_database else "set the values that tasks need with `prime secret set`"
            yield f"is missing {listed(names, 20)}, because {reason}; {cure}"


def read_capture(data: bytes) -> Capture:
    """Return the capture in a file. Raises Damaged."""
    number, text = unframed(data)
    try:
        content = json.loads(text)
        if number in old_captures.FORMATS:
            old_captures.upgrade(content)
        for dag in content.get("dags", {}).values():  # one line for each result keeps the file small
            dag["results"] = [line.split() for line in dag.get("results", ())]
        return msgspec.convert(content, Capture)
    except ValueError, TypeError, AttributeError, RecursionError, msgspec.ValidationError:
        raise Damaged("is not the output of the `prime capture` script; capture again") from None
