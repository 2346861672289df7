"""What is particular to Airflow 2, whose tasks read and write a database directly.

A task gets a scratch SQLite file with the rows of its run. The few functions that reach further are replaced by ones
that send the messages of Airflow 3 to the stand-in. Airflow 2 gets no more releases, so its private names are stable.
"""

from __future__ import annotations

import itertools
import json
import logging
import os
import pickle
import re
import socket
import sys
import threading
import traceback
from collections.abc import Callable, Iterable, Mapping
from functools import cached_property, partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any, Final

from prime._dag_contract import QUERY_IN_IMPORT

from . import deferral, home, importing, variables
from .database import given_rows, listing, queries
from .names import SKIP_KEY
from .task_process import (
    BOOKKEEPING,
    Start,
    call_back,
    cause_of,
    debug,
    debug_failure,
    import_modules,
    mask_output,
    own_part,
)
from .virtualenvs import share_environment

_PICKLE: Final = "__pickle__"
_ANSWERED: Final = {queries.ANSWERED: True}
_MODELS: Final = ("dagrun", "dag", "dataset", "connection", "variable", "xcom", "taskfail", "taskinstancehistory")
_MORE_MODELS: Final = ("renderedtifields", "tasklog", "taskreschedule", "taskmap", "trigger", "log", "serialized_dag")
_empty_file: Final = bytearray()  # in a fork server: the scratch file with its tables


def _create_tables() -> None:
    import importlib

    import sqlalchemy
    from airflow import settings
    from airflow.executors.executor_loader import ExecutorLoader
    from airflow.models.base import Base

    # DAGs can read the name of the project's executor. Sensors load its class, whose package may be missing.
    ExecutorLoader.executors = dict.fromkeys(ExecutorLoader.executors, ExecutorLoader.executors["LocalExecutor"])
    for name in (*_MODELS, *_MORE_MODELS, "dagwarning", "pool"):
        importlib.import_module(f"airflow.models.{name}")
    importlib.import_module("airflow.jobs.job")

    def relax(connection: Any, _record: object) -> None:
        connection.executescript("PRAGMA foreign_keys=OFF; PRAGMA synchronous=OFF; PRAGMA journal_mode=MEMORY")

    sqlalchemy.event.listen(settings.engine, "connect", relax)
    if "ab_user" not in Base.metadata.tables:  # notes refer to it, and its real definition needs the web framework
        sqlalchemy.Table("ab_user", Base.metadata, sqlalchemy.Column("id", sqlalchemy.Integer, primary_key=True))
    runs = Base.metadata.tables["dag_run"]  # in prime, two runs can have one logical date
    runs.constraints -= {one for one in runs.constraints if one.name == "dag_run_dag_id_execution_date_key"}
    Base.metadata.create_all(settings.engine, checkfirst=False)


def warm_up() -> None:
    """In a fork server, do the part of a start that is the same for all tasks. It loads no plugin and no DAG file."""
    import sqlalchemy.orm
    from airflow import settings
    from airflow.providers_manager import ProvidersManager

    import_modules("airflow.models.dagbag")
    _create_tables()
    import_modules("airflow.decorators airflow.operators.bash airflow.operators.empty airflow.operators.python")
    import_modules("airflow.sensors.base airflow.utils.dag_parsing_context airflow.operators.subdag")
    import_modules("airflow.datasets.metadata jinja2.ext")
    ProvidersManager().initialize_providers_list()
    sqlalchemy.orm.configure_mappers()
    _empty_file.extend(Path(settings.engine.url.database).read_bytes())


def use_own_file() -> None:
    """In a copy of a fork server, connect Airflow to the attempt's scratch file instead of the server's."""
    import sqlalchemy
    from airflow import settings

    def connect(_dialect: object, _record: object, arguments: list[str], _named: object) -> None:
        arguments[0] = file

    file = _scratch_file()  # a task can change its variables
    settings.engine.url = settings.engine.url.set(database=file)
    sqlalchemy.event.listen(settings.engine, "do_connect", connect)


def _scratch_file() -> str:
    return os.environ[home.DATABASE].removeprefix(home.SQLITE)


def load_folder(path: str, note: home.Note, keys: Mapping[str, str]) -> Any:
    """Return the DagBag of a folder. keys: as in a Listing."""
    from airflow.models import DAG, DagBag, Variable

    def note_query(*_arguments: object) -> None:
        asking.update(frame.f_code.co_filename for frame, _line in traceback.walk_stack(None))

    asking: set[str] = set()
    _create_scratch_file()
    home.find_secrets_by_name(note)
    variables.keep_in_process(note, Variable)
    queries.Queries({}, {}, note_query, note_query, note_query).listen()
    listed: listing.Listing = {"keys": dict(keys), "pools": None}
    source = given_rows.Source(lambda: listed, lambda key: Variable.get(key, None), note, note_query, note_query)
    given_rows.GivenRows(source).listen()
    importing.ignore_repeated_dags(DagBag, DAG)
    bag = DagBag(path, include_examples=False, safe_mode=True)
    for dag in bag.dags.values():
        setattr(dag, QUERY_IN_IMPORT, dag.fileloc in asking)
    return bag


def _create_scratch_file() -> None:
    scratch = Path(_scratch_file())
    scratch.unlink(missing_ok=True)  # a killed process leaves its file
    if _empty_file:
        scratch.write_bytes(_empty_file)
    else:
        _create_tables()


class _Channel:
    """The socket to the stand-in."""

    def __init__(self) -> None:
        self._socket = socket.socket(fileno=os.dup(0))
        self._stream = self._socket.makefile("rb")
        self._lock = threading.Lock()
        os.dup2(sys.stdin.fileno(), 0)

    def receive(self) -> Any:
        """Return the next message. Raises AirflowException for an error."""
        _number, message, error = json.loads(self._stream.read(int.from_bytes(self._stream.read(4), "big")))
        if error:
            from airflow.exceptions import AirflowException

            raise AirflowException(error["detail"]["message"])
        return message

    def ask(self, kind: str, **fields: object) -> Any:
        """Send a message, and return the response."""
        data = json.dumps([0, {"type": kind, **fields}], default=_as_text).encode()
        with self._lock:
            self._socket.sendall(len(data).to_bytes(4, "big") + data)
            return self.receive()


def run_task(order: Mapping[str, Any], start: Start) -> None:
    """Run a task instance."""
    channel = _Channel()
    details = channel.receive()
    task = _Task(channel, details, infers_interval=order["infers_interval"])
    _plain_log()
    start.end()
    channel.ask("Began", interval=task.interval, tasks=task.dag.task_ids)
    if end := order.get("callbacks"):
        channel.ask("Failed", cause=call_back(task.dag, task.instance.get_template_context(), **end))
    elif order.get("failure"):
        is_last = not details["ti_context"]["should_retry"]
        task.instance.handle_failure(RuntimeError(order["failure"]), force_fail=is_last)
    else:
        task.run(order["deferral"])


def _plain_log() -> None:
    """Send the task's log to the standard output, without Airflow's bookkeeping."""
    from airflow.utils.log.secrets_masker import _secrets_masker, redact

    def keep(record: logging.LogRecord) -> bool:
        if record.exc_info and record.exc_info[1] is not None:
            record.exc_info = own_part(record.exc_info[1])
        return not str(record.msg).removeprefix("%s").startswith(BOOKKEEPING)

    handler = logging.StreamHandler(sys.stdout)
    mask_output(redact)
    handler.setFormatter(logging.Formatter(os.environ["AIRFLOW__LOGGING__LOG_FORMAT"]))
    handler.addFilter(keep)
    handler.addFilter(_secrets_masker())
    logging.getLogger().handlers = [handler]
    logging.getLogger("airflow.task").handlers = []
    logging.getLogger("airflow.task").propagate = True


class _Task:
    """A task instance with its rows."""

    def __init__(self, channel: _Channel, details: Mapping[str, Any], *, infers_interval: bool) -> None:
        from airflow import settings
        from airflow.models.dagbag import DagBag
        from airflow.utils.dag_parsing_context import _airflow_parsing_context_manager

        settings.MASK_SECRETS_IN_LOGS = True
        self._ask = channel.ask
        self._own = details["ti"]
        file = str(Path(settings.DAGS_FOLDER, details["dag_rel_path"]))
        _create_scratch_file()
        home.find_secrets_by_name()
        self._file = _scratch_file()  # a task can change its variables
        self._given = given_rows.GivenRows(_source(self._ask, _reach_variables(self._ask)))
        self._given.listen()
        with _airflow_parsing_context_manager(dag_id=self._own["dag_id"], task_id=self._own["task_id"]):
            bag = DagBag(file, include_examples=False, safe_mode=False)
        if self._own["dag_id"] not in bag.dags:
            why = "".join(bag.import_errors.values()).strip().rpartition("\n")[2]
            self._ask("Failed", cause=f"{details['dag_rel_path']} gives no DAG {self._own['dag_id']} here: {why}")
            sys.exit(1)
        self.dag = bag.dags[self._own["dag_id"]]
        self._session = settings.Session
        self._runs: dict[tuple[str, str], int] = {}
        self._loaded: set[object] = set()
        self._events: list[dict[str, Any]] = []
        fields = dict(details["ti_context"]["dag_run"])
        if infers_interval:
            found = self.dag.timetable.infer_manual_data_interval(run_after=_time(fields["run_after"]))
            fields |= {"data_interval_start": found.start.isoformat(), "data_interval_end": found.end.isoformat()}
        self.interval = [fields["data_interval_start"], fields["data_interval_end"]]
        self._queued_at = _time(fields["queued_at"])
        self._add_run(fields)
        self._add_instances()
        self._add_events(fields)
        self._reach_xcom()
        self._reach_earlier_runs()
        _reach_other_dags(self._ask)
        self._answer_queries(self._run_row(fields))

    @property
    def _key(self) -> dict[str, Any]:
        return {name: self._own[name] for name in ("dag_id", "run_id", "task_id", "map_index")}

    def _rows(self, model: Any) -> Any:
        return self._session().query(model).filter_by(**self._key)

    def _insert(self, model: Any, rows: Iterable[Mapping[str, Any]]) -> None:
        if listed := list(rows):
            table = getattr(model, "__table__", model)
            self._session().execute(table.insert().prefix_with("OR IGNORE").execution_options(**_ANSWERED), listed)
            self._session().commit()

    def _add_run(self, fields: Mapping[str, Any]) -> int:
        """Add the row of a run, unless it exists. Return its number."""
        from airflow.models import DagRun

        self._insert(DagRun, [row := self._run_row(fields)])
        return int(row["id"])

    def _run_row(self, fields: Mapping[str, Any]) -> dict[str, Any]:
        """Return the row of a run. The own one has the number 1, and all are in the order of their creation."""
        dates = ("data_interval_start", "data_interval_end", "start_date", "end_date", "queued_at")
        row = {name: fields[name] for name in ("dag_id", "run_id", "run_type", "conf", "state")}
        row |= {name: _time(fields[name]) for name in dates}
        row["clear_number"] = fields.get("clear_number", 0)
        if (key := (fields["dag_id"], fields["run_id"])) not in self._runs:
            first = 1 + 1000 * round((row["queued_at"] - self._queued_at).total_seconds() * 1000)
            self._runs[key] = next(itertools.filterfalse({*self._runs.values()}.__contains__, itertools.count(first)))
        row |= {"id": self._runs[key], "execution_date": _time(fields["logical_date"] or fields["run_after"])}
        return row | {"external_trigger": row["run_type"] == "manual", "log_template_id": 1}

    def _instance_row(self, dag_id: str, run_id: str, given: Mapping[str, Any]) -> dict[str, Any]:
        from airflow.models import TaskInstance

        if dag_id == self.dag.dag_id and self.dag.has_task(given["task_id"]):
            usual = TaskInstance.insert_mapping(run_id, self.dag.get_task(given["task_id"]), -1)
        else:
            usual = {"dag_id": dag_id, "run_id": run_id, "pool": ""}
        start = _time(given.get("start_date"))
        end = _time(given.get("end_date"))
        duration = (end - start).total_seconds() if start and end else None
        return {**usual, **given, "start_date": start, "end_date": end, "duration": duration}

    def _add_states(self, run_id: str, instances: Iterable[Mapping[str, Any]]) -> None:
        from airflow.models import TaskInstance

        known = (one for one in instances if self.dag.has_task(one["task_id"]))
        self._insert(TaskInstance, (self._instance_row(self.dag.dag_id, run_id, one) for one in known))

    def _answer_queries(self, run: Mapping[str, Any]) -> None:
        own = {name: run[name] for name in ("id", "dag_id", "run_id", "execution_date")}
        refuse = partial(_report, self._ask, "Refuse")
        queries.Queries(own, self._runs, self._copy_runs, refuse, partial(_report, self._ask, "Warn")).listen()

    def _copy_runs(self, connection: Any, dag_id: str, scope: queries.Scope, tasks: list[str] | None) -> None:
        """Replace the rows of other runs. It uses the connection of the query, because that can hold SQLite's lock."""
        from airflow.models import DagRun, TaskInstance

        def execute(statement: Any, *rows: Any) -> None:
            connection.execute(statement.execution_options(**_ANSWERED), *rows)

        named = {"run_ids": [*scope.get("run_id", ())], "logical_dates": [*scope.get("execution_date", ())]}
        found = self._ask("GetOtherRows", dag_id=dag_id, task_ids=tasks, **named)["runs"]
        was_writing = connection.connection.in_transaction
        runs = DagRun.__table__
        instances = TaskInstance.__table__
        own_id = self._own["run_id"] if dag_id == self.dag.dag_id else ""
        filled_tables = (runs,) if tasks is None else (runs, instances)
        for table in filled_tables:
            is_old = table.c.run_id.in_([run["run_id"] for run in found])
            is_old |= False if any(named.values()) else table.c.end_date.is_(None)  # it can have left the newest ones
            execute(table.delete().where(table.c.dag_id == dag_id, table.c.run_id != own_id, is_old))
        for run in reversed(found):
            execute(runs.insert(), self._run_row(run))
            for _keys, rows in itertools.groupby(
                (self._instance_row(dag_id, run["run_id"], one) for one in run["instances"]), len
            ):
                execute(instances.insert(), list(rows))
        if not was_writing:
            connection.connection.commit()

    def _add_instances(self) -> None:
        from airflow.models import TaskReschedule
        from airflow.models.taskmap import TaskMap

        found = self._ask("GetRunRows")
        self._add_states(self._own["run_id"], found["instances"])
        lengths = ({"task_id": one, "length": length} for one, length in found["lengths"].items() if length is not None)
        self._insert(TaskMap, ({**self._key, "map_index": -1, **row} for row in lengths))
        for task_id in found["mapped_lists"]:  # Airflow counts their rows
            self._load_xcom(task_id)
        if first := _time(self._ask("GetTaskRescheduleStartDate")["start_date"]):
            times = dict.fromkeys(("start_date", "end_date", "reschedule_date"), first)
            self._insert(TaskReschedule, [{**self._key, **times, "try_number": 1, "duration": 0}])

    def _add_events(self, run: Mapping[str, Any]) -> None:
        """Add the events that have started the run. Their sources are fetched when the task asks for them."""
        from airflow.models import DagRun, TaskInstance
        from airflow.models.dataset import DatasetEvent, DatasetModel, association_table

        def source_run(event: Any) -> Any:
            if event.source_dag_id is None:  # it came from the REST API
                return None
            fields = self._ask("GetDagRun", dag_id=event.source_dag_id, run_id=event.source_run_id)
            return self._session().get(DagRun, self._add_run(fields))

        def source_instance(event: Any) -> Any:
            key = {name: getattr(event, f"source_{name}") for name in self._key}
            if source_run(event) is None:
                return None
            self._insert(TaskInstance, [{**key, "state": "success", "pool": "", "end_date": event.timestamp}])
            return self._session().query(TaskInstance).filter_by(**key).one()

        if not (events := run["consumed_asset_events"]):
            return
        numbers = {uri: at for at, uri in enumerate(dict.fromkeys(one["asset"]["uri"] for one in events), 1)}
        self._insert(DatasetModel, ({"id": at, "uri": uri} for uri, at in numbers.items()))
        rows = [
            {"id": at, "dataset_id": numbers[one["asset"]["uri"]], "timestamp": _time(one["timestamp"])}
            | {name: one[name] for name in ("extra", *(f"source_{name}" for name in self._key))}
            for at, one in enumerate(events, 1)
        ]
        self._insert(DatasetEvent, rows)
        self._insert(association_table, ({"dag_run_id": self._add_run(run), "event_id": row["id"]} for row in rows))
        type.__setattr__(DatasetEvent, "source_dag_run", property(source_run))
        type.__setattr__(DatasetEvent, "source_task_instance", property(source_instance))

    @cached_property
    def instance(self) -> Any:
        """Airflow's object for this task instance."""
        from airflow.models import TaskInstance

        instance = self._rows(TaskInstance).one()
        instance.task = self.dag.get_task(self._own["task_id"])
        self._session().commit()
        return instance

    def _load_xcom(self, task_id: str, **query: Any) -> None:
        """Copy the values of a task into the scratch file. query: what differs from a plain `xcom_pull`."""
        from airflow.models.xcom import BaseXCom

        query = {**self._key, "task_id": task_id, "key": "return_value", "map_index": None, **query}
        if (known := json.dumps(query, sort_keys=True, default=str)) in self._loaded:
            return
        found = self._ask("GetXComRows", **query)
        where = {name: query[name] for name in ("dag_id", "task_id")}
        self._loaded.add(known)
        if found["dag_run"]:
            where |= {"run_id": found["dag_run"]["run_id"], "dag_run_id": self._add_run(found["dag_run"])}
            rows = sorted(found["rows"], key=lambda row: row[1] == "return_value")  # without a key, the newest counts
            own = ({"map_index": at, "key": key, "value": _stored(value)} for at, key, value in rows)
            self._insert(BaseXCom, (where | row for row in own))

    def _reach_xcom(self) -> None:
        """Fetch each XCom value when Airflow first asks for it, and report each new one at once."""
        from airflow.models.xcom import BaseXCom

        get_many = BaseXCom.get_many
        set_value = BaseXCom.set.__func__

        def load_and_get(*arguments: Any, **named: Any) -> Any:
            tasks = named.get("task_ids")
            index = named.get("map_indexes")
            query = {name: named.get(name) for name in ("key", "run_id", "execution_date", "include_prior_dates")}
            for dag_id in _listed(named.get("dag_ids") or self.dag.dag_id):
                asked_task_ids = _listed(tasks) if tasks is not None else self._task_ids(dag_id, query["run_id"])
                for task_id in asked_task_ids:
                    self._load_xcom(
                        task_id, dag_id=dag_id, map_index=index if isinstance(index, int) else None, **query
                    )
            return get_many(*arguments, **named).execution_options(**_ANSWERED)

        def set_and_report(cls: Any, key: str, value: Any, *arguments: Any, **named: Any) -> None:
            set_value(cls, key, value, *arguments, **named)
            self._report_xcom(key, task_id=named.get("task_id", self._own["task_id"]))

        BaseXCom.get_many = staticmethod(load_and_get)
        BaseXCom.set = classmethod(set_and_report)

    def _task_ids(self, dag_id: str, run_id: str | None) -> Iterable[str]:
        """Return the tasks of a DAG. For another one, the names of instances such as `load_1` stand for both tasks."""
        if dag_id == self.dag.dag_id or run_id is None:
            return list(self.dag.task_ids)
        names = self._ask("GetTaskStates", dag_id=dag_id, run_ids=[run_id])["task_states"].get(run_id, ())
        return {*names, *(re.sub(r"_\d+$", "", name) for name in names)}

    def _report_xcom(self, key: str, **more: object) -> None:
        from airflow.models.xcom import BaseXCom

        data = self._rows(BaseXCom).filter_by(key=key).with_entities(BaseXCom.value).scalar()
        self._ask("SetXCom", **{**self._key, **more}, key=key, value=_reported(key, data or b"null"))

    def _reach_earlier_runs(self) -> None:
        """Fetch the previous run when a template or a task first asks for it."""
        from airflow.models import DagRun

        real = DagRun.get_previous_dagrun

        def load_and_get(dag_run: Any, state: Any = None, **named: Any) -> Any:
            where = {"dag_id": dag_run.dag_id, "logical_date": dag_run.execution_date}
            if fields := self._ask("GetPreviousDagRun", **where, state=state and str(state))["dag_run"]:
                self._add_run(fields)
                tasks = list(self.dag.task_ids)  # an imported run lists none, but Airflow looks for this one
                dates = [fields["logical_date"]]
                found = self._ask("GetTaskStates", dag_id=dag_run.dag_id, logical_dates=dates, task_ids=tasks)
                for states in found["task_states"].values():
                    self._add_states(fields["run_id"], ({"task_id": one, "state": states[one]} for one in states))
            return real(dag_run, state, **named)

        DagRun.get_previous_dagrun = staticmethod(load_and_get)
        DagRun.get_previous_scheduled_dagrun = staticmethod(
            lambda number, session=None: load_and_get((session or self._session()).get(DagRun, number))
        )

    def run(self, deferred: Mapping[str, Any]) -> None:
        """Run the task, and report its end."""
        instance = self.instance
        if deferred:
            self._resume(deferred)
        share_environment()
        debugs = debug(instance.task)
        handle_failure = instance.handle_failure

        def unless_stopped(*arguments: Any, **named: Any) -> None:
            if not self._ask("IsStopped")["ok"]:  # a stop is no failure, so it has no callback and no mail
                handle_failure(*arguments, **named)

        instance.handle_failure = unless_stopped
        instance._register_dataset_changes = self._note_events  # the stand-in starts the DAGs of its outlets
        try:
            instance._run_raw_task()
        except BaseException as error:
            self._ask("Failed", cause=cause_of(error))
            if instance.state == "running":  # else Airflow has logged it
                traceback.print_exc()
            if debugs:
                debug_failure(error)
        self._report_end()

    def _note_events(self, events: Any, **_others: object) -> None:
        from airflow.datasets import Dataset, DatasetAlias

        outlets = (one for one in self.instance.task.outlets or () if isinstance(one, Dataset))
        self._events = [{"dest_asset_key": {"uri": one.uri}, "extra": events[one].extra} for one in outlets]
        aliases = (one for one in self.instance.task.outlets or () if isinstance(one, DatasetAlias))
        added = (event for one in aliases for event in events[one].dataset_alias_events)
        self._events += ({**event, "dest_asset_key": {"uri": event["dest_dataset_uri"]}} for event in added)

    def _resume(self, deferred: Mapping[str, Any]) -> None:
        from airflow.exceptions import AirflowFailException, AirflowSkipException
        from airflow.models import BaseOperator, TaskInstance
        from airflow.serialization.serialized_objects import BaseSerialization

        deferral.allow_end(BaseOperator, AirflowSkipException, AirflowFailException)
        self._rows(TaskInstance).update({"state": "deferred"})
        self._session().commit()
        method, arguments = deferral.resume_with(deferred, self.instance, BaseSerialization.deserialize, self._ask)
        self._rows(TaskInstance).update({"state": "running", "next_method": method, "next_kwargs": arguments})
        self._session().commit()

    def _report_end(self) -> None:
        from airflow.models import TaskInstance, TaskReschedule, Trigger, Variable
        from airflow.models.taskmap import TaskMap
        from airflow.serialization.serialized_objects import BaseSerialization
        from airflow.utils.timezone import coerce_datetime, utc, utcnow

        self._session.remove()
        for key in given_rows.written_variables(self._file):  # as a row, or by a child process with its own Airflow
            self._ask("PutVariable", key=key, value=self._session().query(Variable).filter_by(key=key).one().val)
        self._given.warn_of_changes(self._file)
        row = self._rows(TaskInstance).one()
        if row.state == "success" and (mapped := self._rows(TaskMap).first()):
            self._report_xcom("return_value", mapped_length=mapped.length)
        if row.state == "up_for_reschedule":
            self._ask("RescheduleTask", reschedule_date=max(one.reschedule_date for one in self._rows(TaskReschedule)))
        elif row.state == "deferred":
            trigger = self._session().get(Trigger, row.trigger_id)
            deadline = coerce_datetime(row.trigger_timeout, utc)  # this column has no time zone
            self._ask(
                "DeferTask",
                classpath=trigger.classpath,
                trigger_kwargs=BaseSerialization.serialize(trigger.kwargs),
                trigger_timeout=deadline and (deadline - utcnow()).total_seconds(),
                next_method=row.next_method,
                next_kwargs=BaseSerialization.serialize(row.next_kwargs or {}),
            )
        elif row.state != "running":
            self._ask("TaskState", state=row.state, outlet_events=self._events)


def _reported(key: str, data: bytes) -> Any:
    """Return an XCom value as JSON. A pickle (`enable_xcom_pickling`) becomes a text that still shows secrets."""
    if not data.startswith(pickle.PROTO):
        return json.loads(data)
    return pickle.loads(data) if key == SKIP_KEY else {_PICKLE: data.decode("latin-1")}  # noqa: S301  its own


def _stored(value: Any) -> bytes:
    is_pickle = isinstance(value, dict) and value.keys() == {_PICKLE}
    return str(value[_PICKLE]).encode("latin-1") if is_pickle else json.dumps(value).encode()


def _as_text(value: Any) -> str:
    return str(value.isoformat() if hasattr(value, "isoformat") else value)


def _time(text: str | None) -> Any:
    import pendulum

    return text and pendulum.parse(text)


def _listed(names: str | Iterable[str]) -> list[str]:
    return [names] if isinstance(names, str) else list(names)


def _report(ask: Any, kind: str, why: str) -> None:
    ask(kind, why=why)


def _source(ask: Any, is_fork: Callable[[], bool]) -> given_rows.Source:
    """Return from where a task has its Connections, Variables and pools. A fork keeps the last ones that it knew."""
    from airflow.secrets.environment_variables import EnvironmentVariablesBackend

    def listed() -> listing.Listing:
        if not is_fork():
            last.update(ask("GetListing", is_current=True))
        return last

    def variable(key: str) -> Any:
        if is_fork():
            return EnvironmentVariablesBackend().get_variable(key)
        return ask("GetVariable", key=key).get("value")

    last: listing.Listing = ask("GetListing", is_current=False)
    warn = partial(_report, ask, "Warn")
    return given_rows.Source(listed, variable, lambda *_read: None, warn, partial(_report, ask, "Refuse"))


def _reach_variables(ask: Any) -> Callable[[], bool]:
    """Read and write the Variables through the stand-in, because those in the scratch file would end with it.

    Return a function that reports whether this process is a fork of the task, which cannot ask the stand-in.
    """
    from airflow.models import Variable
    from airflow.secrets.metastore import MetastoreBackend

    def write(key: str, value: str | None) -> None:
        Variable.check_for_write_conflict(key)
        if value is None:
            ask("DeleteVariable", key=key)
        else:
            ask("PutVariable", key=key, value=value)

    is_fork = variables.read_from_stand_in()
    MetastoreBackend.get_variable = lambda _self, key: None if is_fork() else ask("GetVariable", key=key).get("value")
    variables.replace_writes(Variable, write)
    return is_fork


def _reach_other_dags(ask: Any) -> None:
    """Replace the functions with which the standard operators and their triggers read or start other DAGs."""
    loaded: Mapping[str, Any] = sys.modules
    for package in ("airflow", "airflow.providers.standard"):  # the provider has copies of them
        if sensors := loaded.get(f"{package}.sensors.external_task"):
            sensors._get_count = loaded[f"{package}.triggers.external_task"]._get_count = partial(_count, ask)
            sensors.ExternalTaskSensor._check_for_existence = lambda one, **_: ask("GetDag", dag_id=one.external_dag_id)
        if operators := loaded.get(f"{package}.operators.trigger_dagrun"):
            _reach_triggered_dags(operators, ask)


def _count(
    ask: Any,
    dttm_filter: Any,
    external_task_ids: Any,
    external_task_group_id: Any,
    external_dag_id: str,
    states: Any,
    *_session: object,
    **_named_session: object,
) -> float:
    """Return how many runs of another DAG are in some states. With tasks, each run counts by its share of them."""
    where = {"dag_id": external_dag_id, "logical_dates": list(dttm_filter)}
    wanted = [str(state) for state in states]
    if not dttm_filter:
        return 0
    if not (external_task_ids or external_task_group_id):
        return int(ask("GetDRCount", **where, states=wanted)["count"])
    found = ask("GetTaskStates", **where, task_ids=external_task_ids, task_group_id=external_task_group_id)
    runs = [list(run.values()) for run in found["task_states"].values()]
    return sum(sum(one in wanted for one in run) / max(len(run), len(external_task_ids or ())) for run in runs)


def _reach_triggered_dags(operators: Any, ask: Any) -> None:
    from airflow.exceptions import AirflowException, DagRunAlreadyExists
    from airflow.operators.python import get_current_context
    from asgiref.sync import sync_to_async

    def count(instance: Any, dag_id: str, states: Any) -> int:
        """Count the run that a task has started. Its date would not do: prime keeps only whole seconds."""
        run_id = instance.xcom_pull(instance.task_id, key=operators.XCOM_RUN_ID, map_indexes=instance.map_index)
        return int(ask("GetDRCount", dag_id=dag_id, run_ids=[run_id], states=[str(one) for one in states])["count"])

    def trigger_dag(dag_id: str, run_id: str, conf: Any, execution_date: Any, **_others: object) -> Any:
        run = SimpleNamespace(dag_id=dag_id, run_id=run_id, logical_date=execution_date, execution_date=execution_date)
        run.refresh_from_db = lambda: setattr(
            run, "state", ask("GetDagRunState", dag_id=dag_id, run_id=run_id)["state"]
        )
        named = {"dag_id": dag_id, "run_id": run_id, "logical_date": execution_date}
        resets = get_current_context()["task"].reset_dag_run
        found = ask(
            "TriggerDagRun", **named, conf=json.loads(conf) if isinstance(conf, str) else conf, reset_dag_run=resets
        )
        if found["type"] == "ErrorResponse":
            raise DagRunAlreadyExists(run, execution_date, run_id)
        return run

    def execute_complete(operator: Any, context: Any, event: Any) -> None:  # noqa: ARG001  Airflow passes it
        if count(context["ti"], operator.trigger_dag_id, operator.failed_states):
            raise AirflowException(f"{operator.trigger_dag_id} has ended in one of the states {operator.failed_states}")

    operators.trigger_dag = trigger_dag
    operators.TriggerDagRunOperator.execute_complete = execute_complete
    operators.DagModel = SimpleNamespace(get_current=lambda dag_id: SimpleNamespace(**ask("GetDag", dag_id=dag_id)))
    operators.DagStateTrigger.count_dags = sync_to_async(lambda one: count(one.task_instance, one.dag_id, one.states))
