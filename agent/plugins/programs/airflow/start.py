"""The start of an attempt. It ends those that need no Airflow, and finds an interpreter with Airflow for the others."""

from __future__ import annotations

import json
import os
import shutil
from typing import Final

from .. import environment
from ..reporting import Failure, say
from . import rules
from .attempt import Attempt
from .runs import now, time_of

ITEMS_MAX: Final = 1000


def main() -> None:
    """End this process, or replace it by the stand-in."""
    attempt = Attempt()
    try:
        code = _without_airflow(attempt) if attempt.runs.has_agent or attempt.role == "expand" else None
    except Failure as failure:
        code = failure.report()
    if code is not None:
        raise SystemExit(code)
    if "PRIME_CACHE" not in os.environ and shutil.which("airflow"):  # the image has it
        os.environ.setdefault("INSTALL", "false")
    os.environ["UV_COMPILE_BYTECODE"] = "1"  # else every start of Airflow would compile it, or race to store that
    environment.execute_module(environment.prepare(), "airflow.stand_in")


def _without_airflow(attempt: Attempt) -> int | None:
    """Return the exit code of an attempt that runs no code of the DAG."""
    if attempt.role == "callbacks":
        is_cancelled = attempt.runs.own.detail["run"]["cancelled_by"] is not None
        return None if attempt.result_of_run() in attempt.dag["callbacks"] and not is_cancelled else 0
    if attempt.role == "expand":
        return _expand(attempt)
    record, task, runs = attempt.record, attempt.task, attempt.runs
    if record.not_before and time_of(record.not_before) > now():
        say(f"waiting until {record.not_before}")
        return attempt.wait(time_of(record.not_before))
    if record.deferral or record.pokes:
        return None
    if decided := rules.without_start(attempt.dag["tasks"], attempt.task_id, attempt.index, lambda: runs.own):
        return _not_started(attempt, *decided)
    if task["past"]:
        previous = runs.before(attempt.dag["dag_id"], runs.own.logical_date, scheduled=attempt.dag["catchup"])
        if previous is not None and rules.blocks(previous, attempt.task_id):
            say(f"waiting for {attempt.task_id} in the run {previous.id} to succeed (depends_on_past)")
            if previous.state == "queued":
                say("that run is queued; if it waits for max_active_runs, cancel this run and retry it later")
            return attempt.wait(attempt.next_look())
    return attempt.end(rules.SUCCESS) if task["empty"] else None


def _expand(attempt: Attempt) -> int:
    """Write the map indexes of a task. In a mapped group, each item applies the trigger rule by itself."""
    tasks, run = attempt.dag["tasks"], attempt.runs.own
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
