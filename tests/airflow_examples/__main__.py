"""Runs each example DAG of an Airflow once with its own scheduler and once on prime, and compares the states.

It installs Airflow first, and then runs everything in a network namespace that has only loopback.
It exits with 1 if it has compared fewer than 36 DAGs, or if fewer than nine of ten agree.
"""

from __future__ import annotations

import argparse
import json
import re
import shutil
import sys
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Final
from urllib.parse import quote

from agent.client.client import Client, path
from prime._dag_contract import EXPAND, SETS, job_name, step_name
from tests.e2e.airflow_home import AirflowHome
from tests.e2e.dags import systems
from tests.e2e.dags.dag_project import DagProject

COMPARED_MIN: Final = 36
AGREEING_MIN: Final = 0.9
AT_ONCE: Final = 8  # runs on prime, so that an interruption loses little
WORKERS: Final = 10  # of Airflow, which gets all runs at once; each sleeping sensor holds one
QUIET_S: Final = 400.0  # without the end of a run, after which the runs that are left count as endless
EXIT_S: Final = 8.0  # for the end of the process that has asked. Airflow can fail a task that resumes at once
RESULTS: Final = Path(__file__).parents[2] / "build/airflow-examples"
FOLDERS: Final = {"core": "example_dags", "standard": "providers/standard/example_dags"}
NEEDS_HOST: Final = re.compile(r"\b(requests|httpx2?)\.get\(|VirtualenvOperator\(|@task\.\w*virtualenv|from kubernetes")
"""A web service, a package index or a cluster."""
LEFT_OUT: Final = {
    "example_asset_sensor": "waits a week for asset events that no example produces",
    "example_external_task_marker_child": "waits ten minutes for a task group that does not exist",
    "example_sensors": "waits an hour",
}
STARTED_BY: Final = {
    "child_dag": "example_external_task",
    "example_trigger_target_dag": "example_trigger_controller_dag",
}
OWN_FILES: Final = ("basics.py", "graphs.py")
UNANSWERED: Final = "wait_for_default_option"  # a task whose time-out is meant to pass
RUN: Final = "(run)"

States = dict[str, str]
"""By the names of prime's instances, and the run's own state under RUN."""


def copy_examples(project: DagProject) -> list[str]:
    """Copy the examples into the project. Return the files that are left out because they need another host."""
    package = next(systems.interpreter(project).parents[1].glob("lib/*/site-packages/airflow"))
    ignored = shutil.ignore_patterns("__pycache__", "__init__.py", "plugins", "libs", "subdags")
    for name, folder in FOLDERS.items():
        if (package / folder).is_dir():
            shutil.copytree(package / folder, project.root / "dags" / name, ignore=ignored)
    for file in package.glob("example_dags/plugins/[!_]*.py"):  # Airflow stores only timetables that it knows
        if "listener" not in file.stem:
            text = f"from airflow.example_dags.plugins.{file.stem} import *\n"
            (project.root / "plugins_of_airflow" / file.name).write_text(text)
    outside = [file for file in project.root.glob("dags/*/*.py") if NEEDS_HOST.search(file.read_text())]
    for file in outside:
        file.unlink()
    return sorted(file.name for file in outside)


def accepted_and_refused(project: DagProject) -> tuple[list[str], dict[str, str]]:
    """Return the DAGs that prime runs, and why it refuses the other DAGs or files."""
    report = json.loads(project.prime("job", "validate", "-o", "json", code=None))
    refused = {one["key"] or one["file"]: one["message"] for one in report["errors"]}
    return sorted(report["airflow"]["run"] + report["airflow"]["run_with_warnings"]), refused


def as_they_end(
    dags: Sequence[str], look: Callable[[str], States | None], at_once: int
) -> Iterator[tuple[str, States]]:
    """Yield each DAG with the states of its run.

    look: returns None until the run has ended. It is called for the first `at_once` DAGs that are left.
    """
    waiting, end_s = list(dags), time.monotonic() + QUIET_S
    while waiting and time.monotonic() < end_s:
        time.sleep(1)
        for dag in waiting[:at_once]:
            if states := look(dag):
                waiting.remove(dag)
                end_s = time.monotonic() + QUIET_S
                yield dag, states
    yield from ((dag, {RUN: "endless"}) for dag in waiting)


def to_start(dags: Sequence[str]) -> list[str]:
    """Return the DAGs to start so that each of these gets a run."""
    return sorted({STARTED_BY.get(dag, dag) for dag in dags})


def answer_in_airflow(airflow: AirflowHome, dag: str, run_id: str) -> None:
    """Answer an open question of a run with its first option, and the defaults of its params."""
    asks = "operator like 'HITL%' or state = 'awaiting_input'"
    if not airflow.query(f"select 1 from task_instance where dag_id = ? and ({asks})", dag):
        return
    if airflow.query("select 1 from task_instance where state in ('scheduled', 'queued', 'running')"):
        return  # on SQLite, a response can block the API server if a task writes at the same time
    run = f"dags/{dag}/dagRuns/{quote(run_id)}"
    for one in airflow.request("GET", f"{run}/hitlDetails?response_received=false").json()["hitl_details"]:
        task, params = one["task_instance"], {name: param["value"] for name, param in one["params"].items()}
        if task["task_id"] != UNANSWERED:
            route = f"{run}/taskInstances/{task['task_id']}/{task['map_index']}/hitlDetails"
            time.sleep(EXIT_S)
            response = airflow.request("PATCH", route, {"chosen_options": one["options"][:1], "params_input": params})
            assert response.status == 200, response.data
            return


def answer_on_prime(client: Client) -> None:
    """Answer all open questions as `answer_in_airflow` does."""
    for one in client.get(path("approvals"))["approvals"]:
        if one["instance"] != UNANSWERED:
            route = path("runs", one["run"], "instances", one["instance"], "decision")
            client.post(route, {"options": one["options"][:1]})


def by_name(rows: Sequence[tuple[str, int, str]]) -> States:
    """Return the states of Airflow's task instances. An item of a later iteration repeats a name, and gets a `'`."""
    states: States = {}
    for task, index, state in rows:
        name = step_name(task) + (f".{index}" if index >= 0 else "")
        while name in states:
            name += "'"
        states[name] = state
    return states


def in_airflow(project: DagProject, dags: Sequence[str], logs: Path) -> Iterator[tuple[str, States]]:
    """Run DAGs with Airflow's scheduler. logs: gets the output of the failed tasks."""

    def look(dag: str) -> States | None:
        for run_id, state in airflow.query("select run_id, state from dag_run where dag_id = ? limit 1", dag):
            answer_in_airflow(airflow, dag, run_id)
            if state in ("success", "failed"):
                rows = airflow.instances(dag, run_id)
                if failed := sorted({task for task, _, one in rows if one == "failed"}):
                    (logs / f"{dag}.log").write_text("".join(airflow.log(dag, task) for task in failed))
                return {RUN: state} | by_name(rows)
        return {RUN: f"refused: {errors[dag]}"} if dag in errors else None

    with systems.with_airflow(project, WORKERS) as airflow:
        systems.unpause(airflow, list(STARTED_BY))
        errors = systems.trigger(airflow, to_start(dags))
        yield from as_they_end(dags, look, len(dags))


def on_prime(project: DagProject, dags: Sequence[str], logs: Path) -> Iterator[tuple[str, States]]:
    """Run DAGs on one agent. logs: gets the output of each failed run."""

    def look(dag: str) -> States | None:
        if (starter := STARTED_BY.get(dag, dag)) in unstarted:
            unstarted.remove(starter)
            project.start(job_name(starter), systems.BETWEEN_TICKS, **systems.CONF)
        answer_on_prime(Client([agent.url], "admin"))  # one of the example's assigned users
        runs = agent.client().get(path("runs"), job=job_name(dag))["runs"]
        first = min(runs, key=lambda run: run["scheduled_at"], default=None)  # assets start further runs
        if first is None or not first["finished_at"]:
            return None
        run = agent.run(first["id"])
        if run["state"] == "failed":
            (logs / f"{dag}.log").write_text(project.prime("run", "logs", run["id"], code=None))
        steps = (one for one in run["instances"] if one["type"] == "task" and not one["items"])
        states = {one["name"]: one["state"] for one in steps if not one["name"].endswith((EXPAND, SETS))}
        return {RUN: "success" if run["state"] == "skipped" else run["state"], **states}  # Airflow skips no runs

    unstarted = to_start(dags)
    with systems.with_agent(project) as agent:
        project.prime("job", "apply", code=None)
        systems.enable_unscheduled(project)
        for dag in STARTED_BY.keys() & dags:  # the run of a paused DAG stays queued
            project.prime("job", "enable", job_name(dag))
        yield from as_they_end(dags, look, AT_ONCE)


def differences(airflow: States, prime: States) -> list[str]:
    """Return a line for each state that differs. Of a loop's tasks, it compares how often each state occurs."""
    looped = {task_of(name) for name in prime if "--loop" in name}
    prime = {
        name: state
        for name, state in prime.items()
        if task_of(name) not in looped or ("--loop" in name and state != "skipped")  # Airflow has no unused copies
    }
    airflow, prime = (with_counts(states, looped) for states in (airflow, prime))
    names = sorted(name for name in airflow | prime if airflow.get(name) != prime.get(name))
    return [f"{name}: {airflow.get(name)} in Airflow, {prime.get(name)} on prime" for name in names]


def task_of(name: str) -> str:
    """Return the name of an instance without its iteration and index."""
    return re.sub(r"(--loop\d+)?(\.\d+)?'*$", "", name)


def with_counts(states: States, tasks: set[str]) -> States:
    """Return states in which each of some tasks has one entry for all its instances."""
    joined = {
        task: " ".join(sorted(state for name, state in states.items() if task_of(name) == task)) for task in tasks
    }
    return {name: state for name, state in states.items() if task_of(name) not in tasks} | joined


def report(found: Mapping[str, Mapping[str, States]], minimum: int) -> bool:
    """Print the comparison, and return whether it is good enough."""
    airflow, prime = found["airflow"], found["prime"]
    compared = {dag: differences(airflow[dag], prime[dag]) for dag in sorted(airflow.keys() & prime.keys())}
    for dag, lines in compared.items():
        print("\n  ".join((f"{'differs' if lines else 'agrees'}: {dag}", *lines)))
    agreeing = sum(not lines and prime[dag][RUN] != "endless" for dag, lines in compared.items())
    tasks = sum(len(airflow[dag]) - 1 for dag in compared)
    print(f"\n{agreeing} of {len(compared)} DAGs agree; they have {tasks} task instances")
    return len(compared) >= minimum and agreeing >= AGREEING_MIN * len(compared)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--version", default="3.3.2", help="of Airflow")
    parser.add_argument("--own", action="store_true", help=f"instead of the examples, {OWN_FILES} of the tests")
    parser.add_argument("--resume", action="store_true", help=f"keep the results in {RESULTS}, and run what is missing")
    parser.add_argument("--only", choices=("airflow", "prime"), help="run only this system")
    parser.add_argument("dags", nargs="*", help="run only these DAGs, also if they have a result")
    given = parser.parse_args()
    systems.restart_isolated(given.version)
    folder = RESULTS / f"{given.version}{'-own' if given.own else ''}"
    if not given.resume:
        shutil.rmtree(folder, ignore_errors=True)
    with systems.scratch_project(given.version, OWN_FILES if given.own else ()) as project:
        reasons = dict.fromkeys(() if given.own else copy_examples(project), "needs another host")
        accepted, refused = accepted_and_refused(project)
        reasons |= {dag: why for dag, why in LEFT_OUT.items() if dag in accepted}
        if given.version.startswith(("3.2.", "3.3.")):
            reasons["example_hitl_request_input"] = "needs Airflow 3.4"
        for system in [given.only] if given.only else ["airflow", "prime"]:
            (kept := folder / system).mkdir(parents=True, exist_ok=True)
            missing = [dag for dag in accepted if dag not in reasons and not (kept / f"{dag}.json").exists()]
            if dags := given.dags or missing:
                for dag, states in (in_airflow if system == "airflow" else on_prime)(project, dags, kept):
                    (kept / f"{dag}.json").write_text(json.dumps(states, indent=1))
                    print(f"{system}: {dag}: {states[RUN]}", file=sys.stderr)
    for label, whys in (("left out", reasons), ("refused", refused)):
        print(*(f"{label}: {name}: {why}\n" for name, why in whys.items()), sep="", end="")
    found = {
        system: {file.stem: json.loads(file.read_text()) for file in folder.glob(f"{system}/*.json")}
        for system in ("airflow", "prime")
    }
    sys.exit(not report(found, 1 if given.own or given.dags else COMPARED_MIN))


if __name__ == "__main__":
    main()
