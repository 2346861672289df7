"""The responses to the messages of a task's process. The names are those of the supervisor in Airflow 3."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from datetime import timedelta
from itertools import chain
from operator import itemgetter
from typing import Any, Final, NoReturn
from urllib.parse import urlencode

from prime._dag_contract import PARTITION_KEY, TaskQuestion, iteration_id, step_name
from prime._dag_runs import DATES, Dates

from ..reporting import Failure, say, warn
from . import assets, human_input, loops, past_events, record
from .attempt import RETRY, WAITING, Attempt
from .home import installed_version
from .names import SKIP_KEY
from .runs import Run, now, time_of
from .variables import Variables

PRIOR_RUNS_MAX: Final = 100  # that `include_prior_dates` searches
_ENDED: Final = ("success", "failed", "skipped", "upstream_failed")
_WITHOUT_EFFECT: Final = ("SetRenderedFields", "SetRenderedMapIndex", "MaskSecret")
_CURES: Final = {
    "VariableKeys": "keep the keys in one Variable",
    "HITL": "read the decision from the event of execute_complete",
}

Message = dict[str, Any]


def error(code: str, text: str) -> Message:
    """Return the response for something that does not exist, or has failed."""
    return {"type": "ErrorResponse", "error": code, "detail": {"message": text}}


def _duration(row: Message) -> float | None:
    start, end = row["start_date"], row["end_date"]
    return (time_of(end) - time_of(start)).total_seconds() if start and end else None


def _seconds(duration: str | float | None) -> float | None:
    if not isinstance(duration, str):
        return duration
    import msgspec

    return msgspec.convert(duration, timedelta).total_seconds()  # ISO 8601, from Airflow 3


class Responder:
    """Responds to one process, and notes the effects in the attempt's record.

    Attributes:
        state: what the process has reported; "" = nothing yet.
        began: whether it has loaded its task.
        grace_s: how long it gets to stop after its execution_timeout, and again after SIGTERM.
        resumed: whether the trigger of a deferred task has ended.
        question: what it waits for a person to answer.
        update: the events of its outlets, after a success.
        interval: the start and the end of its data interval, which Airflow 2 gives to the DAGs that it starts.
        cause: the last line for the log, if the task has failed.
        refusal: what prime could not do. The task fails then, even if its code has caught the error.
    """

    def __init__(self, attempt: Attempt) -> None:
        self._attempt = attempt
        self._record = attempt.record
        self._runs = attempt.runs
        self._variables = Variables(attempt)
        self._asset_states: dict[str, dict[str, Any]] = {}  # of `prime job exec`, which has no agent
        self._request: Message | None = None  # for human input
        self.question: TaskQuestion | None = None
        self.state = self.cause = self.refusal = ""
        self.began = self.resumed = False
        self.grace_s = 0.0
        self.update: assets.Update = {"events": []}
        self.interval: list[str] = []

    def respond(self, message: Message) -> Message | None:
        """Return the response to a message. Raises Failure."""
        kind = message["type"]
        if kind in _WITHOUT_EFFECT:
            return None
        if kind not in _HANDLERS:
            self.refusal = f"prime does not support the request {kind} of Airflow"
            self.refusal += next((f"; {cure}" for part, cure in _CURES.items() if part in kind), "")
            raise Failure(self.refusal)
        return _HANDLERS[kind](self, message)

    # -- the course of the task ----------------------------------------------------------------------------------------

    def begin(self, message: Message) -> None:
        self.interval = message.get("interval", [])
        self.grace_s = message.get("grace_s", 0.0)
        self.began = True
        if new := sorted({*map(self._nearest, message.get("tasks", ()))} - {*self._attempt.dag["tasks"]}):
            named = ", ".join(new[:3]) + (f" and {len(new) - 3} more" if len(new) > 3 else "")
            cure = "run `prime job apply`" if self._attempt.dag["mounts"] else "add airflow.mounts, and apply it again"
            self._attempt.warning = (
                f"the DAG now has tasks that were not applied, so this run lacks them: {named}; {cure}"
            )
            warn(f"warning: {self._attempt.warning}")

    def note_partition(self, message: Message) -> None:
        self._record.partition = [message["key"], message["date"]]

    def failed(self, message: Message) -> None:
        self.cause = message["cause"]

    def is_stopped(self, _message: Message) -> Message:
        return {"type": "OKResponse", "ok": self._attempt.is_stopped}

    def ended(self, message: Message) -> None:
        self.state = message.get("state") or "success"
        if message.get("retry_delay_seconds") is not None:  # a custom policy's delay is only known at run time
            warn("warning: the delay from retry_policy is ignored; retries use the task's retry_delay")
        if self.state == "success":
            self._record.continues = not (message.get("loop_decision") or {"stop": True})["stop"]
            with suppress(Failure), self._required():  # the process ends anyway
                self.update = assets.update_of(self._attempt, message.get("outlet_events") or ())

    def reschedule(self, message: Message) -> None:
        self._record.not_before = time_of(message["reschedule_date"]).isoformat()
        self.state = WAITING
        self._record.first_poke = self._record.first_poke or self._record.since
        self._record.pokes += 1
        self._record.deferral = {}

    def defer(self, message: Message) -> None:
        seconds = _seconds(message.get("trigger_timeout"))
        if message["classpath"] == human_input.TRIGGER:
            own_s = human_input.trigger_timeout_s(message["trigger_kwargs"])
            self.await_input({**message, "timeout": seconds if own_s is None else own_s})
            return
        self._record.deferral = {key: message[key] for key in ("classpath", "trigger_kwargs", "next_method")}
        self._record.deferral["next_kwargs"] = message["next_kwargs"]
        self._record.deferral["deadline"] = None if seconds is None else now().timestamp() + seconds
        self._record.not_before = now().isoformat()
        self.state = WAITING

    def request_input(self, message: Message) -> Message:
        with self._required():  # before the task's notifiers announce it
            human_input.question_of(message, self._attempt.hidden)
        self._request = message
        return {**message, "type": "HITLDetailRequestResult"}

    def await_input(self, message: Message) -> None:
        if self._request is None:
            self.refusal = "the task waits for human input without a question; call upsert_hitl_detail before each wait"
            return
        self.question = human_input.question_of(self._request, self._attempt.hidden)
        self.state = WAITING
        self.question["within_s"] = _seconds(message["timeout"])
        self._record.deferral = {key: message[key] for key in ("next_method", "next_kwargs")}
        self._record.deferral |= {"asked": human_input.to_remember(self.question, self._request), "deadline": None}

    def resume(self, _message: Message) -> None:
        self.resumed = True

    def still_deferred(self, message: Message) -> None:
        until = time_of(message["until"]) if message["until"] else self._attempt.next_look()
        if (deadline := self._record.deferral["deadline"]) is not None:
            until = min(until, now() + timedelta(seconds=deadline - now().timestamp()))
        self._record.not_before = until.isoformat()
        self.state = WAITING

    def skip(self, message: Message) -> None:
        named = (task if isinstance(task, str) else task[0] for task in message["tasks"])
        self._record.skips = sorted({*self._record.skips, *map(self._nearest, named)})
        own = self._attempt.task_id
        tasks = self._attempt.dag["tasks"]
        if others := [one for one in self._record.skips if own not in tasks.get(one, {"skippers": ()})["skippers"]]:
            self.refusal = f"{own} cannot skip {others[0]}: only a branch or a SkipMixin can, and only tasks after it"
            raise Failure(self.refusal)

    def first_poke(self, _message: Message) -> Message:
        return {"type": "TaskRescheduleStartDate", "start_date": self._record.first_poke or None}

    # -- XCom and the task's own store ---------------------------------------------------------------------------------

    def _is_own(self, run: Run, task_id: str) -> bool:
        return run is self._runs.own and task_id == self._attempt.task_id and self._attempt.role == "task"

    def _nearest(self, named: str) -> str:
        return loops.nearest(self._attempt.dag, self._attempt.task_id, named)

    def _seen(self, run: Run, named: str, *, previous: bool = False) -> list[str]:
        """Return the job's tasks that an Airflow ID means. Outside a loop, these are all its iterations so far."""
        dag = self._attempt.dag
        if run.dag_id != dag["dag_id"] or not loops.loop_of(dag, named):
            return [named]
        if run is not self._runs.own or loops.is_outside(dag, self._attempt.task_id, named):
            return list(loops.reached(dag, named, run))
        return [iteration_id(named, self._attempt.task["iteration"] - 1) if previous else self._nearest(named)]

    def set_xcom(self, message: Message) -> None:
        attempt = self._attempt
        key = message["key"]
        value = message["value"]
        if (message["dag_id"], self._nearest(message["task_id"])) != (attempt.dag["dag_id"], attempt.task_id):
            self.refusal = f"a task can store only its own XCom values, not those of {message['task_id']}"
            raise Failure(self.refusal)
        if key == SKIP_KEY:
            after = (name for name, task in attempt.dag["tasks"].items() if attempt.task_id in task["after"])
            below = (loops.airflow_id(attempt.dag, name) for name in after)
            self.skip({"tasks": value.get("skipped") or [n for n in below if n not in value.get("followed", [n])]})
        elif not key.startswith("_link_"):  # for Airflow's web interface
            self._keep(self._record.xcom, key, value)
        if message.get("mapped_length") is not None:
            self._record.lengths[key] = message["mapped_length"]

    def _keep(self, values: dict[str, Any], key: str, value: object) -> None:
        """Add a value to the record, if prime can store it then."""
        values[key] = value
        try:
            record.encode(self._record, self._attempt.hidden)
        except Failure as failure:
            del values[key]
            self.refusal = str(failure)
            raise

    def delete_xcom(self, message: Message) -> None:
        self._record.xcom.pop(message["key"], None)

    def _runs_with_xcom(self, message: Message) -> Iterator[Run]:
        date = message.get("execution_date") and time_of(message["execution_date"])  # only from Airflow 2
        run = (
            self._runs.at(message["dag_id"], date) if date else self._runs.with_id(message["dag_id"], message["run_id"])
        )
        if not message.get("include_prior_dates"):
            yield from [run] if run else []
            return
        date = date or (run or self._runs.own).logical_date
        run = run or self._runs.at(message["dag_id"], date) or self._runs.before(message["dag_id"], date)
        for _ in range(PRIOR_RUNS_MAX):
            if run is None:
                return
            yield run
            run = self._runs.before(message["dag_id"], run.logical_date)

    def _xcom(self, message: Message, index: int | None) -> tuple[Run | None, dict[int, Any]]:
        """Return the newest run that has a task's values under a key, and the values by map index.

        The key None stands for all keys. Each value is then a map.
        """
        return next(self._xcom_by_run(message, index), (None, {}))

    def _xcom_by_run(self, message: Message, index: int | None) -> Iterator[tuple[Run, dict[int, Any]]]:
        """Yield each run that has such values, the newest first."""
        for run in self._runs_with_xcom(message):
            seen = self._seen(run, message["task_id"], previous=bool(message.get("previous_iteration")))
            if index is None and len(seen) > 1:  # a loop's values, in the order of its iterations
                parts = (self._values(run, task_id, message["key"], None).values() for task_id in seen)
                values = dict(enumerate(chain.from_iterable(parts)))
            else:
                values = self._values(run, seen[-1], message["key"], index)
            if values:
                yield run, values

    def _values(self, run: Run, task_id: str, key: str | None, index: int | None) -> dict[int, Any]:
        records = run.records(task_id, index)
        if self._is_own(run, task_id) and index in (None, self._attempt.index):
            records[self._attempt.index] = self._record
        found = {at: one.xcom for at, one in records.items() if (key in one.xcom if key else one.xcom)}
        return {at: xcom[key] if key else xcom for at, xcom in found.items()}

    def get_xcom(self, message: Message) -> Message:
        index = -1 if message.get("map_index") is None else message["map_index"]
        return {"type": "XComResult", "key": message["key"], "value": self._xcom(message, index)[1].get(index)}

    def count_xcom(self, message: Message) -> Message:
        kind = "XComLengthResponse" if installed_version().startswith("3.2.") else "XComCountResponse"
        return {"type": kind, "len": len(self._xcom(message, None)[1])}

    def xcom_item(self, message: Message) -> Message:
        values = list(self._xcom(message, None)[1].values())
        if not -len(values) <= message["offset"] < len(values):
            return error("XCOM_NOT_FOUND", message["key"])
        return {"type": "XComSequenceIndexResult", "root": values[message["offset"]]}

    def xcom_slice(self, message: Message) -> Message:
        if message.get("include_prior_dates"):
            values = self._xcom_of_prior_runs(message)
        else:
            values = list(self._xcom(message, None)[1].values())
        return {"type": "XComSequenceSliceResult", "root": values[message["start"] : message["stop"] : message["step"]]}

    def _xcom_of_prior_runs(self, message: Message) -> list[Any]:
        """Return a task's values in all runs up to one, ordered as in Airflow: by map index, then the oldest first."""
        newest_first = [values for _run, values in self._xcom_by_run(message, None)]
        if len(newest_first) >= PRIOR_RUNS_MAX - 1:  # the own run usually has no value yet
            self._attempt.warn(f"include_prior_dates returns only the values of the last {PRIOR_RUNS_MAX} runs")
        pairs = (pair for values in reversed(newest_first) for pair in values.items())
        return [value for _index, value in sorted(pairs, key=itemgetter(0))]

    def xcom_rows(self, message: Message) -> Message:
        """Respond to Airflow 2 with all that it stores of a task under one key, or under any."""
        run, values = self._xcom(message, message["map_index"])
        by_key = {at: {message["key"]: value} if message["key"] else value for at, value in values.items()}
        rows = [(at, key, value) for at, found in by_key.items() for key, value in found.items()]
        return {"dag_run": run and run.dag_run, "rows": rows}

    def run_rows(self, _message: Message) -> Message:
        """Respond to Airflow 2 with the instances of its run, and the lengths of the lists of `expand()`."""
        run = self._runs.own
        attempt = self._attempt
        rows = [row for task_id in attempt.dag["tasks"] for row in run.rows(task_id)]
        if attempt.role == "task":
            rows = [
                row for row in rows if row["task_id"] != attempt.task_id or row["map_index"] not in (-1, attempt.index)
            ]
            own = {"task_id": attempt.task_id, "map_index": attempt.index, "state": "running"}
            rows.append({**own, "try_number": self._record.failures + 1, "start_date": self._record.since})
        lists = {one: run.records(one, -1) for one in attempt.task["lists"]}
        lengths = {one: found[-1].length("return_value") for one, found in lists.items() if found}
        mapped = [one for one in lists if attempt.dag["tasks"][one]["length"]]
        return {"instances": rows, "lengths": lengths, "mapped_lists": mapped}

    def get_stored(self, message: Message) -> Message:
        if message["key"] not in self._record.store:
            return error("TASK_STORE_NOT_FOUND", message["key"])
        return {"type": "TaskStateStoreResult", "value": self._record.store[message["key"]]}

    def change_stored(self, message: Message) -> Message:
        if "value" in message:
            self._keep(self._record.store, message["key"], message["value"])
        elif "key" in message:
            self._record.store.pop(message["key"], None)
        else:
            self._record.store.clear()
        if not self._record.deferral:
            self._attempt.save(RETRY)  # the next try needs it most if this process is killed
        return {"type": "OKResponse", "ok": True}

    def past_events(self, message: Message) -> Message:
        with self._required():  # a sensor must not take the error for "no events yet"
            return {"type": "AssetEventsResult", "asset_events": past_events.read(self._attempt, message)}

    # -- the state of assets -------------------------------------------------------------------------------------------

    def get_asset_state(self, message: Message) -> Message:
        name = self.asset(message)["name"]
        key = message["key"]
        with self._required():
            path = f"asset-state?{urlencode({'asset': name})}"
            state = self._runs.request(path)["value"] if self._runs.has_agent else self._asset_states.get(name, {})
        if state.get(key) is None:
            return error("ASSET_STORE_NOT_FOUND", key)
        return {"type": "AssetStateStoreResult", "value": state[key]}

    def change_asset_state(self, message: Message) -> Message:
        name = self.asset(message)["name"]
        changes = {message["key"]: message.get("value")} if "key" in message else None
        with self._required():
            record.refuse_secrets(f"the state of the asset {name}", changes, self._attempt.hidden)
            if self._runs.has_agent:
                self._runs.request("asset-state", {"asset": name, "changes": changes}, key="repeatable")
            else:
                warn(f"the change to the asset {name} is not saved, because `prime job exec` has no agent")
                self._asset_states[name] = {**self._asset_states.get(name, {}), **changes} if changes else {}
        return {"type": "OKResponse", "ok": True}

    # -- Variables -----------------------------------------------------------------------------------------------------

    def get_variable(self, message: Message) -> Message:
        with self._required():  # Airflow would take the error for a missing Variable, and use a default
            value = self._variables.get(message["key"])
        if value is None:
            return error("VARIABLE_NOT_FOUND", message["key"])
        return {"type": "VariableResult", "key": message["key"], "value": value}

    def put_variable(self, message: Message) -> Message:
        """Set or delete a Variable. A change during the import of the DAG file lasts only for this process."""
        with self._required():
            value = str(message["value"]) if "value" in message else None
            self._variables.put(message["key"], value, lasts=self.began)
        return {"type": "OKResponse", "ok": True}

    def listing(self, message: Message) -> Message:
        """Respond to Airflow 2 with the names of its Connections, Variables and pools."""
        with self._required():
            return {**self._variables.listing(is_current=message["is_current"])}

    @contextmanager
    def _required(self) -> Iterator[None]:
        """Make a Failure fail the task, even if its code catches the error."""
        try:
            yield
        except Failure as failure:
            self.refusal = str(failure)
            raise

    # -- other runs ----------------------------------------------------------------------------------------------------

    def trigger(self, message: Message) -> Message:
        """Start a run. A run_id is used once, unless the task asks to reset its run: then that runs again."""
        sender = f"{os.environ['PRIME_RUN_ID']}/{os.environ['PRIME_INSTANCE']}, attempt {os.environ['PRIME_ATTEMPT']}"
        at = time_of(message.get("logical_date") or message.get("run_after") or now()).replace(microsecond=0)
        params = {"conf": message.get("conf") or {}, "run_id": message["run_id"]}
        run_after = time_of(message.get("run_after") or at)
        if run_after.replace(microsecond=0) > max(at, now()):  # the logical date alone would not hold it
            params[DATES] = {"run_after": run_after.isoformat()}
        if not message.get("logical_date"):
            params[DATES] = {**dict.fromkeys(Dates._fields), "run_after": run_after.isoformat()}
        body = {"params": params, "scheduled_at": at.isoformat(), "reason": f"started by {sender}"}
        resets = bool(message.get("reset_dag_run"))
        key = f"{message['run_id']} {sender}" if resets else message["run_id"]
        if not self._start_partition(message, body, key, resets=resets):
            return error("DAGRUN_ALREADY_EXISTS", message["run_id"])
        if self._runs.is_paused(message["dag_id"]):
            warn(f"the DAG {message['dag_id']} is paused, so its run stays queued until `prime job enable`")
        return {"type": "OKResponse", "ok": True}

    def _start_partition(self, message: Message, body: Message, key: str, *, resets: bool) -> bool:
        """Start a run with the message's partition key, as `Runs.start`. 0.28.0 dropped that key for any DAG."""
        dag_id = message["dag_id"]
        if (partition := message.get("partition_key")) is not None:
            keyed = {**body, "params": {**body["params"], PARTITION_KEY: partition}}
            try:
                return self._runs.start(dag_id, keyed, key, resets=resets)
            except Failure as failure:
                if f"params.{PARTITION_KEY}" not in str(failure):
                    raise
            self._attempt.warn(f"the DAG {dag_id} is not partitioned, so its run gets no partition_key")
        return self._runs.start(dag_id, body, key, resets=resets)

    def _named_run(self, message: Message) -> Run:
        if (run := self._runs.with_id(message["dag_id"], message["run_id"])) is None:
            raise Failure(f"the DAG {message['dag_id']} has no run {message['run_id']}")
        return run

    def run_state(self, message: Message) -> Message:
        return {"type": "DagRunStateResult", "state": self._named_run(message).state}

    def run(self, message: Message) -> Message:
        return {"type": "DagRunResult", **self._named_run(message).dag_run}

    def previous_run(self, message: Message) -> Message:
        run = self._runs.before(message["dag_id"], time_of(message["logical_date"]), message.get("state"), dated=True)
        return {"type": "PreviousDagRunResult", "dag_run": run and run.dag_run}

    def previous_success(self, _message: Message) -> Message:
        own = self._runs.own
        run = None if own.is_undated else self._runs.before(own.dag_id, own.logical_date, "success", dated=True)
        keys = ("data_interval_start", "data_interval_end", "start_date", "end_date")
        return {"type": "PrevSuccessfulDagRunResult", **{key: run and run.dag_run[key] for key in keys}}

    def previous_instance(self, message: Message) -> Message:
        dag_id = message["dag_id"]
        date = time_of(message["logical_date"] or self._runs.own.logical_date)
        for _ in range(PRIOR_RUNS_MAX):
            if (run := self._runs.before(dag_id, date)) is None:
                break
            date = run.logical_date
            task_id = self._nearest(message["task_id"]) if dag_id == self._attempt.dag["dag_id"] else message["task_id"]
            state = run.states(task_id).get(message["map_index"], "absent")
            if state != "absent" and message["state"] in (None, state):
                row = next(one for one in run.rows(task_id) if one["map_index"] == message["map_index"])
                row["task_id"] = message["task_id"]
                own = {"dag_id": dag_id, "run_id": run.run_id, "logical_date": date.isoformat(), "state": state}
                return {"type": "PreviousTIResult", "task_instance": {**row, **own, "duration": _duration(row)}}
        return {"type": "PreviousTIResult", "task_instance": None}

    def breadcrumbs(self, message: Message) -> Message:
        run = self._named_run(message)
        tasks = self._attempt.dag["tasks"]
        if run.dag_id != self._attempt.dag["dag_id"]:
            raise Failure(f"a task can list only the task instances of its own DAG, not those of {run.dag_id}")
        rows = (row for task_id in sorted(tasks) for row in run.rows(task_id) if row["state"] in _ENDED)
        found = [
            {key: row[key] for key in ("task_id", "map_index", "state")}
            | {"operator": tasks[row["task_id"]]["operator"], "duration": _duration(row)}
            for row in rows
        ]
        return {"type": "TaskBreadcrumbsResult", "breadcrumbs": found}

    def _selected(self, message: Message) -> list[Run]:
        return self._runs.matching(message["dag_id"], message.get("run_ids"), message.get("logical_dates"))

    def other_rows(self, message: Message) -> Message:
        """Respond to Airflow 2 with the runs that a query names. With `task_ids`, even none, they have their tasks."""
        dag = self._attempt.dag
        named = message["task_ids"]
        ids = {step_name(one): one for one in (*(named or ()), *dag["tasks"])}

        def instances(run: Run) -> list[Message]:
            steps = () if named is None else run.steps_in(None) or map(step_name, named)  # a reported run has none
            return [row for step in steps for row in run.rows(ids.get(step, step))]

        try:
            runs = self._runs.by_run_id(self._selected(message))
            return {"runs": [{**run.row, "run_id": name, "instances": instances(run)} for name, run in runs.items()]}
        except Failure as failure:
            self.refuse({"why": f"prime cannot answer a query of the runs of {message['dag_id']}: {failure}"})

    def refuse(self, message: Message) -> NoReturn:
        """Fail the task for a statement that prime cannot answer."""
        self.refusal = message["why"]
        raise Failure(self.refusal)

    def note_warning(self, message: Message) -> None:
        self._attempt.warn(message["why"])

    def count_runs(self, message: Message) -> Message:
        states = [run.state for run in self._selected(message)]
        return {"type": "DRCount", "count": sum(state in (message["states"] or states) for state in states)}

    def _instances(self, message: Message) -> Iterator[tuple[Run, str, int, str | None]]:
        for run in self._selected(message):
            current = self._runs.read_own() if run is self._runs.own else run  # the task may poll
            for task_id in message.get("task_ids") or run.steps_in(message.get("task_group_id")):
                latest = self._seen(run, task_id)[-1]
                states = current.states(latest)
                if self._is_own(run, latest):
                    states[self._attempt.index] = "deferred" if self._record.deferral else "running"
                chosen = (at for at in states if message.get("map_index") in (None, at))
                yield from ((run, task_id, at, states[at]) for at in chosen)

    def count_instances(self, message: Message) -> Message:
        states = [state for *_, state in self._instances(message)]
        return {"type": "TICount", "count": sum(state in (message.get("states") or states) for state in states)}

    def instance_states(self, message: Message) -> Message:
        found: dict[str, dict[str, str | None]] = {}
        for run, task_id, index, state in self._instances(message):
            found.setdefault(run.run_id, {})[task_id if index < 0 else f"{task_id}_{index}"] = state
        return {"type": "TaskStatesResult", "task_states": found}

    def asset(self, message: Message) -> Message:
        field = "name" if "name" in message else "uri"
        for one in self._attempt.task["assets"]:
            if one[field] == message[field]:
                return {"type": "AssetResult", **one}
        self.refusal = f"the asset {message[field]} is not known; add its Asset to the inlets or outlets of this task"
        raise Failure(self.refusal)

    def dag(self, message: Message) -> Message:
        paused = self._runs.is_paused(message["dag_id"])
        empty = dict.fromkeys(("bundle_name", "bundle_version", "relative_fileloc", "owners", "next_dagrun"))
        return {"type": "DagResult", "dag_id": message["dag_id"], "is_paused": paused, "tags": [], **empty}


_HANDLERS: Final[dict[str, Callable[[Responder, Message], Message | None]]] = {
    "Began": Responder.begin,
    "Failed": Responder.failed,
    "Partition": Responder.note_partition,
    "IsStopped": Responder.is_stopped,
    "Resumed": Responder.resume,
    "StillDeferred": Responder.still_deferred,
    "Refuse": Responder.refuse,
    "Warn": Responder.note_warning,
    "GetListing": Responder.listing,
    "GetOtherRows": Responder.other_rows,
    "GetXComRows": Responder.xcom_rows,
    "GetRunRows": Responder.run_rows,  # up to here they are prime's own
    **dict.fromkeys(("SucceedTask", "TaskState", "RetryTask"), Responder.ended),
    "RescheduleTask": Responder.reschedule,
    "DeferTask": Responder.defer,
    "CreateHITLDetailPayload": Responder.request_input,
    "AwaitInputTask": Responder.await_input,
    "SkipDownstreamTasks": Responder.skip,
    "GetTaskRescheduleStartDate": Responder.first_poke,
    "SetXCom": Responder.set_xcom,
    "DeleteXCom": Responder.delete_xcom,
    "GetXCom": Responder.get_xcom,
    **dict.fromkeys(("GetXComCount", "GetNumberXComs"), Responder.count_xcom),  # the second in 3.2
    "GetXComSequenceItem": Responder.xcom_item,
    "GetXComSequenceSlice": Responder.xcom_slice,
    "GetTaskStateStore": Responder.get_stored,
    **dict.fromkeys(("SetTaskStateStore", "DeleteTaskStateStore", "ClearTaskStateStore"), Responder.change_stored),
    **{
        f"{verb}AssetStateStoreBy{field}": Responder.get_asset_state if verb == "Get" else Responder.change_asset_state
        for verb in ("Get", "Set", "Delete", "Clear")
        for field in ("Name", "Uri")
    },
    "TriggerDagRun": Responder.trigger,
    **dict.fromkeys(("GetAssetByName", "GetAssetByUri"), Responder.asset),
    **dict.fromkeys(("GetAssetEventByAsset", "GetAssetEventByAssetAlias"), Responder.past_events),
    "GetDag": Responder.dag,
    "GetDagRun": Responder.run,
    "GetDagRunState": Responder.run_state,
    "GetPreviousDagRun": Responder.previous_run,
    "GetPrevSuccessfulDagRun": Responder.previous_success,
    "GetPreviousTI": Responder.previous_instance,
    "GetTaskBreadcrumbs": Responder.breadcrumbs,
    "GetAssetsByAlias": lambda _self, _message: {"type": "AssetsByAliasResult", "assets": []},  # for asset state
    "UpdateDagRunNote": lambda _self, message: say(f"run note (recorded only in this log): {message.get('note')}"),
    "GetDRCount": Responder.count_runs,
    "GetTICount": Responder.count_instances,
    "GetTaskStates": Responder.instance_states,
    "GetVariable": Responder.get_variable,
    **dict.fromkeys(("PutVariable", "DeleteVariable"), Responder.put_variable),
    # Airflow has searched the environment and its secrets backend before it sends this.
    "GetConnection": lambda _self, message: error("CONNECTION_NOT_FOUND", message["conn_id"]),
    "ValidateInletsAndOutlets": lambda _self, _message: {"type": "InactiveAssetsResult", "inactive_assets": []},
}
