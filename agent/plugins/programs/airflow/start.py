"""The start of an attempt. It ends those that need no Airflow, and finds an interpreter with Airflow for the others."""

from __future__ import annotations

import io
import json
import os
import pwd
import shutil
import sys
from contextlib import redirect_stderr, suppress
from pathlib import Path
from typing import Final, NoReturn

from prime._contract import CACHE, DAG_ROLE, ITEMS_MAX, WARM_START
from prime._dag_contract import DAG_FILE, described

from .. import environment
from ..reporting import Failure, say
from . import assets, deadlines, kept, loops, publishing, rules
from .attempt import Attempt
from .runs import now, time_of

WARM_HOME: Final = "airflow-home"  # in JOB_DIR, of a fork server and of its copies


def main() -> None:
    """End this process, or replace it by the stand-in."""
    if environment.flag(WARM_START, default=True) and "PRIME_FORK_SERVER" in os.environ:
        _become_fork_server()
    if os.environ[DAG_ROLE] == "import":
        environment.execute_module(_interpreter(may_build=True), "airflow.reader")
    attempt = Attempt()
    try:
        code = without_airflow(attempt)
    except Failure as failure:
        code = failure.report()
    if code is not None:
        raise SystemExit(code)
    environment.execute_module(_interpreter(may_build=True), "airflow.stand_in")


def _interpreter(*, may_build: bool) -> Path:
    if os.environ.keys().isdisjoint((CACHE, environment.BUILT)) and shutil.which("airflow"):  # the image has it
        os.environ.setdefault("INSTALL", "false")
    return environment.prepare(may_build=may_build, compiles=True)  # otherwise every start would compile Airflow


def _become_fork_server() -> NoReturn:
    """Replace this process by the fork server, which starts as the process of a task does."""
    from .. import fork_server
    from . import home, mounts
    from .secret_files import SecretFiles

    try:
        with redirect_stderr(warnings := io.StringIO()):
            python = _interpreter(may_build=False)  # an attempt installs, because it has a log and can be cancelled
    except environment.NotBuilt:
        fork_server.end("the packages are not installed yet", fork_server.AGAIN)
    except SystemExit:
        sys.stderr.write(warnings.getvalue())
        raise
    inputs = environment.enter_inputs()
    layout = described(json.loads((inputs / DAG_FILE).read_bytes()))
    for path in filter(_configures_airflow, layout["secret_files"]):
        fork_server.end(f"the import of Airflow can read the secret file {path}")
    folder = inputs.with_name(WARM_HOME)
    folder.mkdir()
    view = mounts.view_of(layout, folder, inputs, SecretFiles({}), is_server=True)
    variables = view.environment({})
    before = {name: os.environ.get(name) for name, value in variables.items() if os.environ.get(name) != value}
    os.environ.update(variables)
    os.environ[fork_server.VARIABLE] = json.dumps([layout["major"], view.folders, before, warnings.getvalue()])
    environment.execute(python, *home.command("warm")[1:])


def _configures_airflow(path: str) -> bool:
    """Return whether Airflow would start with other settings without a file. A fork server gets no secret file."""
    return path.endswith(("/airflow.cfg", "/airflow_local_settings.py")) or path == os.environ.get("AIRFLOW_CONFIG")


def without_airflow(attempt: Attempt) -> int | None:
    """Return the exit code of an attempt that runs no code of the DAG; None for any other. Raises Failure."""
    kept.check_mark(attempt.dag)
    if attempt.role in ("expand", "sets"):
        return (_expand if attempt.role == "expand" else assets.start_sets)(attempt)
    if attempt.role == "publish":
        return publishing.publish_event(attempt)
    if not attempt.runs.has_agent or attempt.role in ("partitions", "watch"):
        return None
    if attempt.role == "deadline":
        return deadlines.without_callback(attempt)
    if attempt.role == "callbacks":
        is_cancelled = attempt.runs.own.detail["run"]["cancelled_by"] is not None
        return None if attempt.result_of_run() in attempt.dag["callbacks"] and not is_cancelled else 0
    return _without_task(attempt)


def _without_task(attempt: Attempt) -> int | None:
    """Return the exit code of a task that must wait, must not start or is empty; None for any other."""
    record = attempt.record
    task = attempt.task
    runs = attempt.runs
    if record.not_before and time_of(record.not_before) > now():
        say(f"waiting until {record.not_before}")
        return attempt.wait(time_of(record.not_before))
    if record.deferral or record.pokes:
        return None
    if (code := _held(attempt)) is not None:
        return code
    if decided := rules.without_start(attempt.dag["tasks"], attempt.task_id, attempt.index, lambda: runs.own):
        return _not_started(attempt, *decided)
    if task["past"]:
        previous = runs.before(attempt.dag["dag_id"], runs.own.logical_date, scheduled=attempt.dag["catchup"])
        if previous is not None and (awaited := rules.blocks(previous, attempt.dag["tasks"], attempt.task_id)):
            why = "depends_on_past" if awaited == attempt.task_id else "wait_for_downstream"
            say(f"waiting for {awaited} in run {previous.id} to succeed ({why})")
            if previous.state == "queued":
                say("that run is queued; if it waits for max_active_runs, cancel this run and retry it later")
            return attempt.wait(attempt.next_look())
    if task["empty"]:
        return attempt.end(rules.SUCCESS)
    _check_user(attempt)
    return None


def _check_user(attempt: Attempt) -> None:
    """Raise Failure if a task's `run_as_user` is not the user of this process."""
    wanted = attempt.task["run_as_user"]
    uid = os.geteuid()
    if not wanted or wanted == f"#{uid}":  # sudo's notation for an ID
        return
    with suppress(KeyError):
        if pwd.getpwnam(wanted).pw_uid == uid:
            return
    cure = "set run_as in the namespace's policy, or remove run_as_user"
    text = f"{attempt.task_id} has run_as_user={wanted!r}, but would run as the user with ID {uid}; {cure}"
    raise Failure(text, attempt.dag["exit_codes"][rules.FAILED])


def _why_out_of_dates(attempt: Attempt) -> str:
    """Return why a task's own dates leave it out of its run, or "". As in Airflow, a backfill ignores the start."""
    start, end = attempt.task["start_date"], attempt.task["end_date"]
    if not (start or end) or attempt.runs.own.is_undated:
        return ""
    run = attempt.runs.own
    if start and run.logical_date < time_of(start) and run.row["run_type"] != "backfill":
        return f"the logical date is before the task's start_date, {start}"
    if end and run.logical_date > time_of(end):
        return f"the logical date is after the task's end_date, {end}"
    return ""


def _held(attempt: Attempt) -> int | None:
    """Return the exit code of a task whose run is not due yet, or whose dates or loop decide its state; else None."""
    task = attempt.task
    is_first = not task["after"] or task["rule"] == "always"
    if is_first:
        run = attempt.runs.own
        if run.by_task and run.not_before > now():
            say(f"waiting until {run.not_before.isoformat()}, when the run is due; it counts towards max_active_runs")
            return attempt.wait(run.not_before)
    if why := _why_out_of_dates(attempt):
        return _not_started(attempt, "skipped", why)
    if task["loop"] and (decided := loops.without_start(attempt.dag, attempt.task_id, attempt.runs.own)):
        return _not_started(attempt, *decided)
    return None


def _expand(attempt: Attempt) -> int:
    """Write the map indexes of a task. In a mapped group, each item applies the trigger rule by itself."""
    tasks = attempt.dag["tasks"]
    run = attempt.runs.own
    if attempt.runs.has_agent and (code := _held(attempt)) is not None:
        return code
    if not attempt.task["group"] and (decided := rules.without_start(tasks, attempt.task_id, -1, lambda: run)):
        return _not_started(attempt, *decided)
    length = rules.length(tasks, attempt.task["length"], run)
    if isinstance(length, str):
        return _not_started(attempt, length, "a task has not returned the list over which it is mapped")
    if length > ITEMS_MAX:
        text = f"{attempt.task_id} is mapped over {length} values, and a step has at most {ITEMS_MAX}; use batches"
        raise Failure(text, attempt.dag["exit_codes"][rules.FAILED])
    attempt.record.xcom["indexes"] = json.dumps(list(range(length)))
    return attempt.end(rules.SUCCESS)


def _not_started(attempt: Attempt, state: str, why: str) -> int:
    say(f"{state}: {why}")
    return attempt.end(state)


if __name__ == "__main__":
    main()
