"""Why a DAG is refused, and what it uses that has no effect in prime."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Final

from msgspec.structs import replace

from agent.jobspec.files.airflow import AirflowConfig
from agent.jobspec.files.pools import DEFAULT_POOL, DEFAULT_QUEUE
from agent.jobspec.jobspec import STEPS_MAX
from agent.project.airflow import loops, schedules
from agent.project.airflow.facts import Dag, Deadline, Task
from agent.util.text import listed
from prime._dag_contract import ALIAS, DEADLINE_DAYS_MAX, DEADLINE_REFERENCES, QUERY_IN_IMPORT

RETRIES_MAX: Final = 99
_OTHER_DEADLINE: Final = "a deadline with another reference or interval"
_LIMIT_IN_LOOP: Final = "max_active_tis_per_dag between a loop's iterations"
_EXTERNAL_CURE: Final = "if another system posts its events, list it in airflow.external_assets"
_FAILING_OPERATORS: Final = {
    "_StubOperator": "@task.stub will fail, because prime runs only Python tasks; start the program with BashOperator",
}
_CURES: Final = {
    "executor": "set executor in a this.yaml",
    "executor_config": "set executor and resources in a this.yaml",
    "sla": "add a notification on sla_miss in a this.yaml",
    "sla_miss_callback": "add a notification on sla_miss in a this.yaml",
    _OTHER_DEADLINE: f"use DAGRUN_QUEUED_AT or DAGRUN_LOGICAL_DATE, with a timedelta of up to {DEADLINE_DAYS_MAX} days",
    _LIMIT_IN_LOOP: "each iteration has its own limit, so use a pool",
    QUERY_IN_IMPORT: "move it into a task, because imports can read only Connections and Variables",
    "pool_slots in default_pool": "use another pool",
    "queue": "give agents the label queue=NAME, and set airflow.queues to true",
    "retry_delay in retry_policy": "retries wait for the task's own retry_delay",
    "wait_for_past_depends_before_skipping": "the task is skipped without waiting for the previous run",
    "access_control": "grant roles on the DAG's namespace",
    "batch_asset_events": "each update of an asset starts its own run",
    "fail_stop": "the other tasks continue after a failure",
    "fail_fast": "the other tasks continue after a failure",
    "ExternalTaskMarker": "clearing does not propagate to other DAGs; use `prime run clear` there too",
}
_IN_SOURCE: Final = {
    r"\bDagBag\(|\bDagModel\b|session\.query\((?!DagRun|TaskInstance)(Dag|Task|XCom)": (
        "seems to use Airflow's database; prime provides only runs, task instances, Connections, Variables and "
        "pools, and only with Airflow 2"
    ),
    r"\.set_state\(|\b(clear_task_instances|set_task_instance_state)\(": (
        "seems to mark or clear tasks or runs, which has no effect; use a branch, or raise AirflowSkipException"
    ),
    r"airflow_client|AirflowAPI|/api/v[12]/dags": (
        "seems to call Airflow's REST API; to start, follow or pause DAGs or post asset events, use the URL "
        "AGENT/airflow/PROJECT with a prime token as the password. Other routes are not supported"
    ),
    r"airflow\.api\.": "seems to use airflow.api, which needs Airflow's database; use TriggerDagRunOperator",
    r"Variable\.keys\(": "lists the Variables, which fails the task; keep the keys in one Variable",
}
_IN_AIRFLOW_2: Final = {
    r"\binlet_events\b": "reads past asset events, which prime keeps only for Airflow 3; use triggering_dataset_events",
}
_IN_AIRFLOW_3: Final = {
    r"session\.query\((Connection|Variable|Pool)\b": (
        "seems to query Airflow's database, which Airflow 3 tasks cannot do; use Connection.get or Variable.get"
    ),
}


def as_honoured(dag: Dag, source: AirflowConfig) -> Dag:
    """Return a DAG that has the limits and deadlines which prime does not honour as `options` instead."""

    def honoured(task: Task) -> Task:
        if task.queue != DEFAULT_QUEUE and not source.queues:
            task = replace(task, queue=DEFAULT_QUEUE, options=(*task.options, "queue"))
        if task.pool_slots != 1 and task.pool in ("", DEFAULT_POOL):
            task = replace(task, pool_slots=1, options=(*task.options, "pool_slots in default_pool"))
        if task.loop and task.max_active:
            task = replace(task, options=(*task.options, _LIMIT_IN_LOOP))
        return task

    dag = replace(dag, tasks={task_id: honoured(task) for task_id, task in dag.tasks.items()})
    supported = tuple(filter(_is_supported, dag.deadlines))
    options = [one for one in dag.options if one != "deadline"]  # the reader of 0.30.0 lists it
    if supported != dag.deadlines:
        options.append(_OTHER_DEADLINE)
    return replace(dag, deadlines=supported, options=tuple(options))


def _is_supported(deadline: Deadline) -> bool:
    if deadline.reference not in DEADLINE_REFERENCES or deadline.interval_s is None:
        return False
    return abs(deadline.interval_s) <= DEADLINE_DAYS_MAX * 86_400


def refusals(dag: Dag) -> Iterator[str]:
    """Yield the reasons why a DAG cannot become a job."""
    if why := schedules.refusal(dag.schedule):
        yield why
    for task_id, task in dag.tasks.items():
        if "SubDagOperator" in task.classes:
            yield f"{task_id}: SubDagOperator is not supported; use a TaskGroup"
        if task.expansions > 1:
            yield f"{task_id}: mapping inside a mapped group is not supported; expand either the task or the group"
        elif task.length and "'unknown'" in str(task.length):
            yield f"{task_id}: this argument of expand() is not supported; return the list from a task"
    if not dag.tasks:
        yield "has no tasks; add one, or list the file in .airflowignore"
    if why := _size_refusal(dag):
        yield why
    else:
        yield from (f"{one}: a loop needs this ID for an iteration; rename the task" for one in loops.clashes(dag))


def _size_refusal(dag: Dag) -> str:
    """Return why a DAG has too many steps, or ""."""
    tasks = sum(loops.copies(dag, task) for task in dag.tasks.values()) + len(dag.loops)
    mapped = sum(loops.copies(dag, task) for task in dag.tasks.values() if task.length is not None)
    if tasks + mapped <= STEPS_MAX:
        return ""
    twice = f", and each of its {mapped} mapped tasks counts as two" if mapped else ""
    cure = "; each iteration of a loop counts, so lower max_iterations" if dag.loops else ""
    return f"has {tasks} tasks, but a job is limited to {STEPS_MAX:,} steps{twice}{cure}"


def warnings(dag: Dag, producers: Mapping[str, object]) -> Iterator[str]:
    """Yield what differs from Airflow. producers: has the assets that the DAGs of its namespace write."""
    for option in (*dag.options, *dag.more_options):
        yield f"{option} has no effect; {_CURES.get(option, 'upgrade the CLI for details')}"
    for operator, text in _FAILING_OPERATORS.items():
        if tasks := [task_id for task_id, task in dag.tasks.items() if operator in task.classes]:
            yield f"{listed(tasks)}: {text}"
    for option, cure in _CURES.items():
        if tasks := [task_id for task_id, task in dag.tasks.items() if option in task.options]:
            yield f"{listed(tasks)}: {option} has no effect; {cure}"
    if tasks := [task_id for task_id, task in dag.tasks.items() if task.run_as_user and not task.empty]:
        yield f"{listed(tasks)}: run_as_user fails the task under any other user; set run_as in the namespace's policy"
    if tasks := [task_id for task_id, task in dag.tasks.items() if task.retries > RETRIES_MAX]:
        yield f"{listed(tasks)}: retries are limited to {RETRIES_MAX}"
    if (runs := dag.schedule.listed) is not None and not runs.runs:
        yield "the timetable schedules no runs on or after start_date, so the DAG runs only on demand"
    elif runs is not None and runs.stray is not None:
        yield "prime schedules runs from start_date, but without catchup Airflow starts when it first sees the DAG"
    for asset in dag.schedule.assets:
        if asset not in producers:
            cure = "use `prime job run`" if asset.startswith(ALIAS) else _EXTERNAL_CURE
            yield f"no DAG in this namespace has the outlet {asset}, so nothing updates it; {cure}"
    if tasks := [task_id for task_id, task in dag.tasks.items() if task.group and "BranchMixIn" in task.classes]:
        yield f"{listed(tasks)}: each item of the mapped group follows its own branch; Airflow 3 runs all branches"
    if dag.job != dag.dag_id:
        yield f"the job is named {dag.job}, because the DAG ID is not a valid job name"


def hazards(dag: Dag, major: int = 3) -> Iterator[tuple[str, int, str]]:
    """Yield file, line and text for source code that needs more of Airflow than prime has. major: its version."""
    patterns = _IN_SOURCE | (_IN_AIRFLOW_2 if major == 2 else _IN_AIRFLOW_3)
    for file, source in dag.sources.items():
        code = re.sub(r"(?m)^[ \t]*#.*", "", source)
        for pattern, text in patterns.items():
            if found := re.search(pattern, code):
                yield file, code.count("\n", 0, found.start()) + 1, text
