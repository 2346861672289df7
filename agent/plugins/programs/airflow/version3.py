"""What is particular to Airflow 3. Its own task runner runs the task, with the stand-in as its supervisor."""

from __future__ import annotations

import functools
import os
import sys
import traceback
from collections.abc import Mapping
from typing import Any, Final

from prime._dag_runs import time_of

from ..reporting import Failure
from . import deadlines, deferral, home, importing, partition_keys, pending_sets, variables, watching
from .task_process import (
    BOOKKEEPING,
    Start,
    call_back,
    cause_of,
    cause_of_call,
    debug,
    debug_failure,
    import_modules,
    mask_output,
    own_part,
)
from .virtualenvs import share_environment

_OF_A_TASK: Final = {
    "_AIRFLOW_PROCESS_CONTEXT": "client",
    "_AIRFLOW__REEXECUTED_PROCESS": "1",  # `start.py` has checked `run_as_user`, so Airflow need not call sudo
}


def load_folder(folder: str, note: home.Note, _keys: Mapping[str, str]) -> Any:
    """Return the DagBag of a folder. Its code cannot query Airflow's database."""
    from pathlib import Path

    from airflow.dag_processing.dagbag import BundleDagBag
    from airflow.models.variable import Variable as Stored
    from airflow.sdk import DAG, Variable

    importing.ignore_repeated_dags(BundleDagBag, DAG)
    home.find_secrets_by_name(note)
    variables.keep_in_process(note, Stored, Variable)
    return BundleDagBag(dag_folder=folder, bundle_path=Path(folder), bundle_name=home.BUNDLE)


def warm_up() -> None:
    """In a fork server, do the part of a start that is the same for all tasks. It loads no plugin and no DAG file."""
    os.environ.update(_OF_A_TASK)
    from airflow.sdk import task
    from airflow.sdk.execution_time import comms, task_runner

    import_modules("airflow.dag_processing.dagbag airflow.dag_processing.bundles.local airflow.version jinja2.ext")
    import_modules("airflow.sdk.serde airflow.sdk.definitions.asset.metadata airflow.sdk.bases.sensor")
    import_modules("airflow.providers.standard.operators.bash airflow.providers.standard.operators.empty")
    task.python  # noqa: B018  finds the providers
    comms.TypeAdapter = task_runner.TypeAdapter = functools.cache(comms.TypeAdapter)  # each takes milliseconds to build
    comms.TypeAdapter(comms.JsonValue)
    comms.TypeAdapter(comms.ToTask)


def run_task(order: Mapping[str, Any], start: Start) -> None:
    """Run a task instance. Only the runner's function `run` is replaced, for triggers and callbacks."""
    os.environ.update(_OF_A_TASK)
    from airflow.sdk.configuration import conf
    from airflow.sdk.execution_time import task_runner as runner

    home.find_secrets_by_name()
    variables.read_from_stand_in()
    real_run = runner.run

    def run(instance: Any, context: Any, log: Any) -> Any:
        del os.environ["_AIRFLOW__REEXECUTED_PROCESS"]
        _plain_log()
        start.end()
        if watched := order.get("watch"):
            watching.watch(instance.task.dag, watched)
        grace_s = conf.getfloat("core", "killed_task_cleanup_time", fallback=60)
        _ask("Began", tasks=instance.task.dag.task_ids, grace_s=grace_s)
        if order["infers_interval"]:
            _infer_interval(instance.task.dag, context)
        if order["partition"]:
            _set_partition(instance.task.dag, context, order)
        if update := order.get("pending_sets"):
            sys.exit(_match_partitions(instance.task.dag, update))
        if end := order.get("callbacks"):
            with runner.set_current_context(context):
                _ask("Failed", cause=call_back(instance.task.dag, context, **end))
            sys.exit(0)
        if missed := order.get("deadline"):
            with runner.set_current_context(context):
                _ask("Failed", cause=cause_of_call(_miss_deadline, instance.task.dag, missed))
            sys.exit(0)
        if order.get("failure"):  # the runner calls the callbacks for what this returns
            retries = instance._ti_context_from_server.should_retry
            instance.state = runner.TaskInstanceState("up_for_retry" if retries else "failed")
            return instance.state, None, RuntimeError(order["failure"])
        if order["deferral"]:
            _resume(instance, order["deferral"], order["event"])
        share_environment()
        debugs = debug(instance.task)
        state, message, error = real_run(instance, context, log)
        _ask("Failed", cause=cause_of(error) if error else "")
        if error and _ask("IsStopped").ok:  # a stop is no failure, so it has no callback and no mail
            sys.exit(0)
        if error and debugs:
            debug_failure(error)
        return state, message, error

    runner.run = run
    runner.main()


def _ask(kind: str, **fields: object) -> Any:
    """Send one of prime's own messages, and return the response."""
    from types import SimpleNamespace

    from airflow.sdk.execution_time import task_runner

    return task_runner.SUPERVISOR_COMMS.send(SimpleNamespace(model_dump=lambda **_options: {"type": kind, **fields}))


def _plain_log() -> None:
    """Leave Airflow's bookkeeping out of the log, and the ids that it adds to every line."""
    import structlog
    from airflow.sdk._shared.secrets_masker import SecretsMasker, redact

    def keep(_logger: object, _method: str, event: dict[str, Any]) -> dict[str, Any]:
        if str(event.get("event")).startswith(BOOKKEEPING):
            raise structlog.DropEvent
        if event.get("exc_info") is True and (error := sys.exc_info()[1]) is not None:
            del event["exc_info"]
            event["exception"] = redact("".join(traceback.format_exception(*own_part(error))).rstrip())
        return event

    mask_output(redact)
    SecretsMasker._has_warned_short_secret = True  # it would warn of each short Variable, such as a page number
    structlog.contextvars.clear_contextvars()
    structlog.get_config()["processors"].insert(0, keep)


def of_scheduler(timetable: Any) -> Any:
    """Return a timetable in the form that Airflow's scheduler uses. Those of `airflow.sdk` only hold arguments."""
    if hasattr(timetable, "next_dagrun_info"):
        return timetable
    import pendulum
    from airflow.serialization.encoders import coerce_to_core_timetable
    from airflow.timetables.events import EventsTimetable

    if type(timetable).__name__ == "EventsTimetable":  # Airflow 3.3 fails to convert it
        return EventsTimetable(map(pendulum.instance, timetable.event_dates), timetable.restrict_to_events)
    return coerce_to_core_timetable(timetable)


def _infer_interval(dag: Any, context: Any) -> None:
    """Give a manual run between two ticks the data interval that Airflow would give it."""
    import pendulum

    run = context["dag_run"]
    found = of_scheduler(dag.timetable).infer_manual_data_interval(run_after=pendulum.instance(run.run_after))
    run.data_interval_start = context["data_interval_start"] = found.start
    run.data_interval_end = context["data_interval_end"] = found.end


def _set_partition(dag: Any, context: Any, order: Mapping[str, Any]) -> None:
    """Give a run its partition. An invalid key fails the task, but not the callbacks that report this."""
    try:
        key, date = partition_keys.partition_of(of_scheduler(dag.timetable), order["partition"])
    except Exception as error:  # a mapper can be the project's code
        if order.get("callbacks") or order.get("failure"):
            return
        _ask("Failed", cause=f"the run has an invalid partition_key: {error}; start a run with another key")
        sys.exit(1)
    run = context["dag_run"]
    run.partition_key = context["partition_key"] = key
    run.partition_date = context["partition_date"] = date
    _ask("Partition", key=key, date=date and time_of(date).isoformat())


def _miss_deadline(dag: Any, order: Mapping[str, Any]) -> None:
    deadlines.call(dag, order["partition"] and of_scheduler(dag.timetable), order)


def _match_partitions(dag: Any, update: Mapping[str, Any]) -> int:
    """Do the work of `DAG--partitions`, and return the exit code."""
    try:
        pending_sets.Matcher(dag.dag_id, of_scheduler(dag.timetable), update).run()
    except Failure as failure:
        _ask("Failed", cause=str(failure))
        return failure.code
    return 0


def _resume(instance: Any, deferred: Mapping[str, Any], event: dict[str, Any] | None) -> None:
    """Let the runner continue a task after its trigger, or with the event of a decision."""
    from airflow.sdk import BaseOperator
    from airflow.sdk.exceptions import AirflowFailException, AirflowSkipException
    from airflow.sdk.serde import deserialize, serialize

    deferral.allow_end(BaseOperator, AirflowSkipException, AirflowFailException)
    if event is None:
        method, arguments = deferral.resume_with(deferred, instance, deserialize, _ask)
    else:
        _ask("Resumed")
        if "responded_at" in event:
            event["responded_at"] = time_of(event["responded_at"])
        method = deferred["next_method"]
        arguments = {**deserialize(deferred["next_kwargs"] or {}), "event": event}
    instance._ti_context_from_server.next_method = method
    instance._ti_context_from_server.next_kwargs = serialize(arguments)
