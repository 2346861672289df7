"""Plays one story twice: on an Airflow that keeps running, and on one that stops halfway and moves to prime.

It installs Airflow first, and then runs everything in a network namespace that has only loopback.
It exits with 1 unless the tasks have written the same rows both times.
"""

from __future__ import annotations

import argparse
import json
import sys
from collections.abc import Callable, Mapping, Sequence
from contextlib import AbstractContextManager
from typing import Any, Final, NamedTuple

from agent.client.client import path
from tests.e2e.airflow_home import AirflowHome
from tests.e2e.dags import systems
from tests.e2e.dags.dag_project import NEWEST, DagProject
from tests.framework.waiting import until

PATIENCE_S: Final = 180.0
TABLES: Final = ("reports", "notices", "pages", "indexed", "received", "weeks")
INBOX: Final = "inbox"  # the file that the watcher reads

Rows = dict[str, list[str]]


class Step(NamedTuple):
    """A run of a DAG, or a line for the watcher. counts: how many rows some tables have once it has had its effect."""

    dag: str
    conf: Mapping[str, Any] = {}
    counts: Mapping[str, int] = {}


class Story(NamedTuple):
    """The steps before the move, those whose consumers Airflow has no time to run, and those after the move."""

    before: Sequence[Step]
    last: Sequence[Step]
    after: Sequence[Step]


def days(first: int, last: int, **counts: int) -> Step:
    return Step("load_days", {"days": [f"2026-03-{day:02}" for day in range(first, last + 1)]}, counts)


def batch(asset: str, name: str, **counts: int) -> Step:
    return Step(f"write_{asset}", {"batch": name}, counts)


SETS: Final = Story(
    before=[batch("orders", "o1"), batch("rates", "r1", reports=1), batch("orders", "o2"), batch("orders", "o3")],
    last=[batch("notices", "n1", notices=1)],
    after=[
        batch("rates", "r2", reports=2),
        batch("rates", "r3"),
        batch("orders", "o4", reports=3),
        batch("notices", "n2", notices=2),
    ],
)
POSITIONS: Final = Story(
    before=[
        Step(INBOX, {"line": "first"}, {"received": 1}),
        Step("load_pages"),
        Step("index_pages"),
        Step("load_pages"),
        days(2, 20, weeks=2),  # five days of the third week
    ],
    last=[days(23, 29, weeks=3)],
    after=[
        Step(INBOX, {"line": "second"}, {"received": 2}),
        Step("load_pages"),
        Step("index_pages"),
        days(21, 22, weeks=4),
    ],
)


def scratch_project(version: str) -> AbstractContextManager[DagProject]:
    return systems.scratch_project(version, ["moved_sets.py", *(["moved_positions.py"] if version >= "3.3" else [])])


def story_for(version: str) -> Story:
    stories = [SETS, POSITIONS] if version >= "3.3" else [SETS]
    return Story(*([step for steps in part for step in steps] for part in zip(*stories, strict=True)))


def play(project: DagProject, steps: Sequence[Step], run: Callable[[Step], None]) -> None:
    """Take some steps, and wait for the rows of each."""
    for step in steps:
        print(f"  {step.dag} {json.dumps(step.conf)[:60]}", file=sys.stderr)
        if step.dag == INBOX:
            with (project.marks / INBOX).open("a") as file:
                file.write(f"{step.conf['line']}\n")
        else:
            run(step)
        for table, count in step.counts.items():
            until(lambda one=table, least=count: len(project.marked(one)) >= least, f"{count} {table}", PATIENCE_S)


def settle(airflow: AirflowHome) -> None:
    until(lambda: not airflow.query("select 1 from dag_run where state != 'success'"), "all runs succeed", PATIENCE_S)


def in_airflow(project: DagProject, airflow: AirflowHome, steps: Sequence[Step]) -> None:
    def run(step: Step) -> None:
        airflow.command("dags", "trigger", step.dag, "--conf", json.dumps(step.conf))
        settle(airflow)

    airflow.query("update dag set is_paused = 0")
    play(project, steps, run)
    settle(airflow)


def with_airflow(project: DagProject) -> AbstractContextManager[AirflowHome]:
    """Run Airflow. It starts and stops watchers only when it parses a file, and runs on assets need its schedules."""
    (project.marks / INBOX).touch()
    return systems.with_airflow(
        project, SCHEDULER__USE_JOB_SCHEDULE="True", DAG_PROCESSOR__MIN_FILE_PROCESS_INTERVAL="10"
    )


def rows_of(project: DagProject) -> Rows:
    return {table: sorted(map(json.dumps, project.marked(table))) for table in TABLES}


def kept_running(version: str, story: Story) -> Rows:
    print("Airflow keeps running", file=sys.stderr)
    with scratch_project(version) as project, with_airflow(project) as airflow:
        in_airflow(project, airflow, [*story.before, *story.last, *story.after])
        return rows_of(project)


def captured(project: DagProject, story: Story) -> str:
    """Play the first half on Airflow, stop it, and return the path of its capture."""
    with with_airflow(project) as airflow:
        in_airflow(project, airflow, story.before)
    for step in story.last:  # without a scheduler, the events stay in the queue
        airflow.command("dags", "test", step.dag, "--conf", json.dumps(step.conf))
    airflow.query("update dag set is_paused = 1")
    (script := project.root.with_name("script.py")).write_text(project.prime("capture"))
    (file := project.root.with_name("airflow.capture")).touch(0o600)
    file.write_bytes(airflow.command(str(script), program="python"))
    return str(file)


def moved(version: str, story: Story) -> Rows:
    print("Airflow stops, and prime continues", file=sys.stderr)
    with scratch_project(version) as project:
        capture = captured(project, story)
        with systems.with_agent(project) as agent:

            def is_idle() -> bool:
                runs = agent.client().get(path("runs"), limit=500)["runs"]
                return all(run["finished_at"] for run in runs if not run["job"].endswith("--watch"))

            def run(step: Step) -> None:
                run_id = project.start(step.dag, **step.conf)
                assert project.result(run_id)[0] == "success", project.logs(run_id)

            def load() -> None:
                said = project.prime("run", "import", "--capture", capture)
                print(said, file=sys.stderr)
                assert "warning" not in said

            project.prime("job", "apply")
            load()
            systems.enable_unscheduled(project)
            play(project, story.after, run)
            until(is_idle, "prime is idle", PATIENCE_S)
            load()  # prime has used up all that it imported, and must get none of it again
            until(is_idle, "prime is idle", PATIENCE_S)
            project.prime("problems", "--strict")
            if any(step.dag == INBOX for step in story.after):  # the agent waits for its watcher to stop
                project.prime("job", "disable", "receive", "--reason", "the story is over")
        return rows_of(project)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--version", default=NEWEST, help="of Airflow; before 3.3, only sets and queues are compared")
    version = parser.parse_args().version
    systems.restart_isolated(version)
    story = story_for(version)
    found, expected = moved(version, story), kept_running(version, story)
    for table in (one for one in TABLES if found[one] or expected[one]):
        print(f"{table}: {' '.join(found[table])}")
        if found[table] != expected[table]:
            print(f"  but Airflow wrote: {' '.join(expected[table])}")
    sys.exit(found != expected)


if __name__ == "__main__":
    main()
