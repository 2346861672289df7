"""The runs of prime as Airflow sees them. They are read through the API for attempts."""

from __future__ import annotations

import json
import os
import uuid
from collections.abc import Container, Iterator, Mapping, Sequence
from datetime import datetime, timedelta, timezone
from functools import cached_property
from itertools import islice
from typing import Any, Final
from urllib.parse import urlencode

from prime import _dag_runs as view
from prime._contract import PARAMS_JSON
from prime._dag_contract import CALLBACKS, EARLIER_FILE, EXPAND, PARTITION_KEY, SETS, STATUS, job_name, step_name
from prime._dag_runs import time_of as time_of

from ..reporting import Failure, job_folder, warn
from .names import source_fields
from .record import Record, decode

EVENTS: Final = "asset_events"  # the param
SEARCHED_MAX: Final = 200  # the newest ended runs that a query without ids or dates sees
_SPANS: Final = tuple(timedelta(hours=32**power) for power in range(5))  # of searches by time; the last has 120 years
_SECOND: Final = timedelta(seconds=1)
_EARLIEST: Final = datetime.min.replace(tzinfo=timezone.utc)
_LATEST: Final = datetime.max.replace(tzinfo=timezone.utc)
_ENDED: Final = ("success", "failed")
_TWIN: Final = "#"  # joins the run_id of a run and its id in prime, if a later run has that run_id too


def now() -> datetime:
    """Return the time of this host."""
    return datetime.now(timezone.utc)


class Run:
    """A run of a DAG. summary: as the route `states` has it. Only a run of the own namespace has more than that."""

    def __init__(self, runs: Runs, dag_id: str, summary: Mapping[str, Any]) -> None:
        self._runs = runs
        self.dag_id = dag_id
        self._summary = summary
        self.outputs: dict[str, dict[str, Any]] = {}  # by instance, as far as they have been read
        self.id: str | None = summary["id"]
        self.scheduled_at = time_of(summary["scheduled_at"])
        self.is_manual: bool = summary["origin"] == "manual"
        self.by_task: bool = summary["by_task"]
        self.state = view.run_state(summary["state"])
        window = summary["window"] or dict.fromkeys(("start", "end"), self.scheduled_at)
        self.start = time_of(window["start"])
        self.end = time_of(window["end"])
        self.is_continuous: bool = summary["origin"] == "continuous"
        if summary["origin"] == "external" and runs.is_own_continuous(dag_id):
            self.start = self.end - _SECOND  # only its end is known, which is the logical date of the next run
        is_dated = bool(summary.get("dated"))  # Airflow's API has given it all its dates
        self.is_between_ticks = self.start < self.scheduled_at < self.end and not is_dated
        self.logical_date = view.logical_date(
            self.scheduled_at, (self.start, self.end), is_given=self.by_task or is_dated
        )

    @cached_property
    def detail(self) -> dict[str, Any]:
        """The run with its params and attempts. Raises Failure for a run of another namespace."""
        if self.id is None:
            raise Failure(f"the DAG {self.dag_id} is in another namespace, of which a task can read only states")
        return dict(self._runs.request(f"runs/{self.id}"))

    @cached_property
    def _instances(self) -> dict[str, dict[int, dict[str, Any]]]:
        """The instances of each step by map index. A step without items is the index -1, and a mark counts for all."""
        steps: dict[str, dict[int, dict[str, Any]]] = {}
        for one in (one for one in self.detail["run"]["instances"] if not one["dropped"]):
            steps.setdefault(one["item_of"] or one["name"], {})[one["item"] if one["item_of"] else -1] = one
        for items in steps.values():
            whole = items.pop(-1)
            if not items or whole["reason"] == "marked":
                items.update({index: {**item, "state": whole["state"]} for index, item in items.items()} or {-1: whole})
        return steps

    @cached_property
    def _facts(self) -> Mapping[str, Any]:
        """Its times and params. Only the run of this attempt has no summary from a list."""
        if "params" in self._summary:
            return self._summary
        return {**self.detail["run"], "params": self.detail["params"]}

    @cached_property
    def _identity(self) -> view.Identity:
        major = self._summary.get("major") or self._runs.major
        params = self._facts["params"] or {}
        try:
            found = view.identity(
                major, self.scheduled_at, (self.start, self.end), params, is_manual=self.is_manual, by_task=self.by_task
            )
        except ValueError as error:
            raise Failure(f"the run {self.id} has invalid dates: {error}") from error
        if inferred := self._summary.get("inferred"):  # for the own run, the task's process asks the timetable
            interval = {f"data_interval_{end}": time_of(at) for end, at in inferred.items()}
            found = found._replace(dates=found.dates._replace(**interval))
        return view.exact(found, self._summary.get("initiator"), self._runs.traits(self.dag_id))

    @property
    def triggered_by(self) -> str:
        """What started it, as Airflow's REST API has it."""
        return self._identity.triggered_by

    @property
    def user_name(self) -> str | None:
        """Who started it by hand, or with a backfill."""
        is_by_user = self.triggered_by in ("cli", "rest_api", "backfill")
        return (self.detail["run"]["requested_by"] or None) if is_by_user else None

    @property
    def is_undated(self) -> bool:
        """Whether it has no logical date, and comparisons of such dates must leave it out as in Airflow."""
        return self._identity.dates.logical_date is None

    @property
    def run_id(self) -> str:
        """Its id in Airflow."""
        return self._identity.run_id

    @property
    def not_before(self) -> datetime:
        """The time before which Airflow would start none of its tasks."""
        return max(self.scheduled_at, self._identity.dates.run_after)

    @property
    def row(self) -> dict[str, Any]:
        """The fields of Airflow's DagRun that a list of runs has."""
        facts = self._facts
        dates = self._identity.dates._asdict()
        return {
            "dag_id": self.dag_id,
            "run_id": self.run_id,
            "run_type": self._identity.run_type,
            **{name: at and at.isoformat() for name, at in dates.items()},
            "start_date": facts.get("started_at"),
            "end_date": facts.get("finished_at"),
            "conf": (facts["params"] or {}).get("conf") or {},
            "state": self.state,
            **(
                {"queued_at": facts.get("created_at") or self.scheduled_at.isoformat()} if self._runs.major == 2 else {}
            ),
        }

    @property
    def dag_run(self) -> dict[str, Any]:
        """All fields of Airflow's DagRun."""
        run = self.detail["run"]
        started, ended = run["started_at"] or now().isoformat(), run["finished_at"]
        if self._summary["origin"] == "external" and not run["started_at"]:  # it was reported without its times
            started = ended = self.not_before.isoformat()  # with the earliest possible time, a cursor skips nothing
        return {
            **self.row,
            "start_date": started,
            "end_date": ended,
            "consumed_asset_events": [*map(_consumed, self.param(EVENTS).get("events", ()))],
            **self._partition(),
            **self._history(),
        }

    def _history(self) -> dict[str, Any]:
        """Return who started it, and how often it was cleared."""
        actions = (entry["action"] for entry in self.detail["run"].get("audit", ()))
        clears = sum(action in ("clear", "retry") for action in actions)
        return {"triggering_user_name": self.user_name, "clear_number": clears}

    def _partition(self) -> dict[str, str | None]:
        """Return its partition. Only Airflow derives that from a tick, so each task leaves it in its record."""
        if PARTITION_KEY not in (self.detail["params"] or {}) or self is self._runs.own:  # see `partition_keys.py`
            return {"partition_key": None}
        instances = (one for items in self._instances.values() for one in items.values())
        records = (decode(self._outputs(one), self._runs.secrets) for one in instances)
        if known := next((one.partition for one in records if one.partition), None):
            return dict(zip(("partition_key", "partition_date"), known, strict=True))
        return {"partition_key": self.param(PARTITION_KEY) or None}

    def param(self, name: str) -> Any:
        """Return a param; an empty map if the run has no value for it."""
        return (self.detail["params"] or {}).get(name) or {}

    @property
    def read_ms(self) -> int:
        """The time of the run table at which it was listed with `ended_since`."""
        return int(self._summary["read_ms"])

    def succeeded_ms(self, task_id: str) -> dict[int, int]:
        """Return by map index when the attempts of a task have succeeded. The run was listed with `ended_since`."""
        step = step_name(task_id)
        times = self._summary["succeeded_ms"]
        if not any(step in (name, name.rpartition(".")[0]) for name in times):
            return {}
        return {at: times[one["name"]] for at, one in self._instances.get(step, {}).items() if one["name"] in times}

    def has_sets(self, task_id: str) -> bool:
        """Return whether a task has the step that starts DAGs on sets of updates."""
        return step_name(task_id) + SETS in self._summary["instances"]

    def steps_in(self, group_id: str | None) -> list[str]:
        """Return the steps of a task group, or all steps."""
        names = self._summary["instances"]
        own = (name for name in names if name != CALLBACKS and not name.endswith((EXPAND, SETS)))
        steps = (name for name in own if f"{name.rpartition('.')[0]}{EXPAND}" not in names or not name[-1].isdigit())
        return [name for name in steps if not group_id or name.startswith(f"{group_id}.")]

    def states(self, task_id: str) -> dict[int, str | None]:
        """Return the states of a task by map index; nothing if the run lacks it."""
        step = step_name(task_id)
        names = self._summary["instances"]
        if not names:  # another scheduler has reported only the result
            return {-1: self.state} if self._summary["origin"] == "external" else {}
        has_attempts = self.id is not None and names.get(step) in ("scheduled", "running", "up_for_retry")
        if "detail" in vars(self) or has_attempts:  # these decide between such states as `running` and `deferred`
            return {index: _state_of(one) for index, one in self._instances.get(step, {}).items()}
        ends = {name.removeprefix(f"{step}."): state for name, state in names.items() if name.startswith(f"{step}.")}
        items = {int(end): state for end, state in ends.items() if end.isdigit() and step + EXPAND in names}
        found = items or ({-1: names[step]} if step in names else {})
        return {index: view.task_state(state) for index, state in found.items()}

    def rows(self, task_id: str) -> Iterator[dict[str, Any]]:
        """Yield the instances of a task as the rows of Airflow's table, with the times of their last try."""
        if self.id is None or not self._summary["instances"]:
            unknown = {"task_id": task_id, "try_number": 0, "start_date": None, "end_date": None}
            states = self.states(task_id) or {-1: None}
            yield from ({**unknown, "map_index": index, "state": state} for index, state in states.items())
            return
        for index, instance in (self._instances.get(step_name(task_id)) or {-1: {}}).items():
            state = _state_of(instance) if instance else None
            attempts = instance.get("attempts", [])
            attempts = [one for one in attempts if one.get("number", 1) > instance.get("cleared_attempts", 0)]
            firsts = view.try_starts(instance.get("state", ""), [one.get("waited") for one in attempts])
            yield {
                "task_id": task_id,
                "map_index": index,
                "state": state,
                "try_number": len(firsts),
                "start_date": attempts[firsts[-1]].get("started_at") if firsts else None,
                "end_date": attempts[-1].get("finished_at") if firsts else None,
            }

    def successes(self, task_id: str, index: int) -> int:
        """Return how often a task instance has succeeded before it was cleared."""
        instance = self._instances.get(step_name(task_id), {}).get(index, {"attempts": ()})
        return sum(attempt["state"] == "success" for attempt in instance["attempts"])

    def records(self, task_id: str, index: int | None = None) -> dict[int, Record]:
        """Return the records of a task by map index, in order. index: only this one."""
        step = step_name(task_id)
        found = {at: one for at, one in self._instances.get(step, {}).items() if index in (None, at)}
        if len(found) > 1 and any(one["name"] not in self.outputs for one in found.values()):
            self._read(f"instance={step}")  # all items that have succeeded
        return {at: decode(self._outputs(one), self._runs.secrets) for at, one in sorted(found.items())}

    def _outputs(self, instance: Mapping[str, Any]) -> dict[str, Any]:
        name = instance["name"]
        last = instance["attempts"][-1] if instance["attempts"] else None
        if name not in self.outputs and instance["state"] not in ("pending", "upstream_failed"):
            if last is not None and last["outputs"]:
                self._read(f"instance={name}&attempt={last['number']}")
            elif last is None and instance["state"] == "success":  # a repair has kept it
                self._read(f"instance={name}")
        return self.outputs.get(name, {})

    def _read(self, query: str) -> None:
        found = self._runs.request(f"runs/{self.id}/outputs?{query}")["outputs"]
        self.outputs.update({one["instance"]: one["outputs"] for one in found})


class UnscheduledSuccess(Run):
    """A manual or asset-triggered success in Airflow. prime has only its IDs and times, from an imported capture."""

    def __init__(self, runs: Runs, dag_id: str, stored: Mapping[str, Any]) -> None:
        dates = view.Dates(**{name: stored[name] and time_of(stored[name]) for name in view.Dates._fields})
        summary: dict[str, Any] = {
            "id": None,
            "scheduled_at": time_of(stored["logical_date"]).replace(microsecond=0),
            "origin": "external",
            "by_task": False,
            "dated": True,
            "window": None,
            "params": {},
            "state": "success",
            "started_at": stored["start_date"],
            "finished_at": stored["end_date"],
            "instances": {},
        }
        super().__init__(runs, dag_id, summary)
        self.is_manual = True
        self.detail = {"run": {"instances": []}, "params": {}}
        self._identity = view.Identity(stored["run_id"], stored["run_type"], "", dates)

    @property
    def dag_run(self) -> dict[str, Any]:
        """All fields of Airflow's DagRun."""
        return {**self.row, "consumed_asset_events": [], **self._partition(), **self._history()}


def _consumed(event: Mapping[str, Any]) -> dict[str, Any]:
    """Return an event of the param as Airflow has it."""
    asset = {"name": event["asset"]["uri"], "extra": {}, **event["asset"]}
    own = {"asset": asset, "extra": json.loads(event["extra"]), "timestamp": event["at"]}
    own["source_aliases"] = [{"name": name} for name in event.get("aliases", ())]
    if len(event.get("partitions", ())) == 1:  # Airflow 3.2 rejects the field. Only `DAG--partitions` gets several
        (own["partition_key"],) = event["partitions"]
    return {**own, **source_fields(event)}


def _state_of(instance: Mapping[str, Any]) -> str | None:
    last = instance["attempts"][-1] if instance["attempts"] else {}
    is_open = bool(last) and last.get("finished_at", "") is None
    lends_pool = bool(last.get("lends_pool"))
    waited = bool(last.get("waited"))
    return view.task_state(instance["state"], instance["reason"], waited=waited, is_open=is_open, lends_pool=lends_pool)


class Runs:
    """The runs that one attempt can reach. dag_id, traits: of its own DAG."""

    def __init__(self, dag_id: str, traits: view.Traits, secrets: Mapping[str, str]) -> None:
        self._dag_id = dag_id
        self.major = traits.release[0]
        self._traits = traits
        self.secrets = secrets
        self._warned: set[str] = set()
        self._imported: dict[str, list[Run]] = {}  # the unscheduled successes by DAG, as far as they have been read
        self.has_agent = "PRIME_API" in os.environ

    def traits(self, dag_id: str) -> view.Traits:
        """Return the traits for the runs of a DAG. An attempt knows only its own DAG's timetable."""
        return self._traits if dag_id == self._dag_id else self._traits._replace(has_partition_ticks=False)

    def is_own_continuous(self, dag_id: str) -> bool:
        """Return whether this attempt belongs to a run of a DAG's `@continuous` schedule."""
        return dag_id == self._dag_id and self.own.is_continuous

    @cached_property
    def _client(self) -> Any:
        from prime._client import Client

        if not self.has_agent:
            raise Failure("this task reads or starts other runs, and `prime job exec` has no agent; use `prime dev`")
        try:
            return Client()
        except ValueError as error:
            raise Failure(str(error)) from error

    def request(self, path: str, body: object = None, key: str = "") -> Any:
        """Send a request to the agent. Raises Failure, whose cause has the error's code."""
        from prime._client import RequestFailed

        try:
            return self._client.request(path, body, key=key)
        except RequestFailed as error:
            raise Failure(str(error)) from error

    @cached_property
    def own(self) -> Run:
        """The run of this attempt, as it was at the first use."""
        return self.read_own()

    def read_own(self) -> Run:
        """Return the run of this attempt as it is now."""
        path = f"runs/{os.environ['PRIME_RUN_ID']}"
        detail, given = (self.request(path), {}) if self.has_agent else _without_agent()
        own = detail["run"]
        states = {one["name"]: one["state"] for one in own["instances"]}
        summary = {**own, "by_task": own["requested_by"].startswith("task:"), "instances": states}
        summary["initiator"] = detail.get("initiator")
        summary["dated"] = view.is_dated(detail["params"] or {})
        run = Run(self, self._dag_id, {**summary, "window": detail["window"], "state": "running"})
        run.detail = detail
        run.outputs = given
        return run

    def listed(self, dag_id: str, **query: datetime) -> Iterator[Run]:
        """Yield the runs of a DAG, the last created first. query: as for the route `states`."""
        path = f"projects/{self._project}/jobs/{job_name(dag_id)}/states"
        page: dict[str, Any] = {name: at.isoformat() for name, at in query.items()}
        dates = set[datetime]()
        while True:
            found = self.request(f"{path}?{urlencode(page)}")
            runs = [Run(self, dag_id, summary) for summary in found["runs"]]
            yield from runs
            dates.update(run.logical_date for run in runs)
            if found["next_cursor"] is None:
                break
            page["cursor"] = found["next_cursor"]
        if "ended_since" not in query:
            since, until = query.get("since", _EARLIEST), query.get("until", _LATEST)
            yield from (run for run in self._unscheduled(dag_id, dates) if since <= run.scheduled_at < until)

    def _unscheduled(self, dag_id: str, replaced: Container[datetime] = ()) -> list[Run]:
        """Return a DAG's unscheduled successes in Airflow, newest first. replaced: logical dates that prime has run."""
        if dag_id not in self._imported:
            name = STATUS + job_name(dag_id)
            rows = self.request(f"state-rows?{urlencode({'shelf': 'imports', 'name': name})}")["rows"]
            stored = rows[name]["value"].get("unscheduled", ()) if name in rows else ()
            self._imported[dag_id] = [UnscheduledSuccess(self, dag_id, one) for one in stored]
        return [run for run in self._imported[dag_id] if run.logical_date not in replaced]

    def is_paused(self, dag_id: str) -> bool:
        """Return whether a DAG is paused. Raises Failure if it has no job."""
        return bool(self.request(f"projects/{self._project}/jobs/{job_name(dag_id)}/states?limit=1")["paused"])

    @property
    def _project(self) -> str:
        return str(self._client.project)

    def with_id(self, dag_id: str, run_id: str) -> Run | None:
        """Return the newest run with this run_id."""
        if (dag_id, run_id) == (self._dag_id, self.own.run_id):
            return self.own
        found = self.find(dag_id, run_id)
        return found or next((run for run in self._unscheduled(dag_id) if run.run_id == run_id), None)

    def find(self, dag_id: str, run_id: str) -> Run | None:
        """Ask the agent for the newest run with this run_id."""
        path = f"projects/{self._project}/jobs/{job_name(dag_id)}/states?{urlencode({'run_id': run_id})}"
        try:
            return next((Run(self, dag_id, summary) for summary in self.request(path)["runs"]), None)
        except Failure as failure:
            if getattr(failure.__cause__, "code", "") != "invalid":  # the job is no DAG
                raise
        return next((run for run in islice(self.listed(dag_id), SEARCHED_MAX) if run.run_id == run_id), None)

    def at(self, dag_id: str, logical_date: datetime) -> Run | None:
        """Return the newest run with this logical date. Its scheduled time is that date, or the tick after it."""
        date = logical_date.replace(microsecond=0)
        for span in _SPANS:
            found = list(self.listed(dag_id, since=date, until=date + span))
            match = next((run for run in found if run.logical_date == date), None)
            if match or any(not run.is_manual and run.logical_date > date for run in found):
                return match
        if date < now() and next(self.listed(dag_id, until=date), None) is None:
            self.warn_once(
                f"{dag_id} has no run yet; if Airflow has run it for {date.isoformat()}, use `prime run import`"
            )
        return None

    def before(
        self,
        dag_id: str,
        logical_date: datetime,
        state: str | None = None,
        *,
        scheduled: bool = False,
        dated: bool = False,
    ) -> Run | None:
        """Return the last run before a logical date.

        state, scheduled, dated: only runs in that state; of the schedule; that are not `is_undated`.
        """
        logical_date = logical_date.replace(microsecond=0)
        own = self.own  # if its data ends before its tick, so does that of the run before it
        delay = own.scheduled_at - own.logical_date if dag_id == self._dag_id else timedelta()
        if not self.has_agent:
            return None
        for span in _SPANS:
            earlier: dict[datetime, Run] = {}
            since = logical_date - span  # if a listed tick's date is earlier still, an unlisted run can come after it
            for run in self.listed(dag_id, since=since, until=logical_date + max(delay, _SECOND)):
                is_left_out = (scheduled and run.is_manual) or (dated and run.is_undated)
                if since <= run.logical_date < logical_date and not is_left_out:
                    earlier.setdefault(run.logical_date, run)  # a newer run has replaced the others of its date
            if dates := [date for date, run in earlier.items() if state in (None, run.state)]:
                return earlier[max(dates)]
        return None

    def matching(self, dag_id: str, run_ids: Sequence[str] | None, dates: Sequence[Any] | None) -> list[Run]:
        """Return the runs with these ids or logical dates; without either, the unfinished and the newest ones."""
        if run_ids and not any(_TWIN in run_id for run_id in run_ids):
            found = [self.with_id(dag_id, run_id) for run_id in run_ids]
        elif dates:
            found = [self.at(dag_id, date) for date in {*map(time_of, dates)}]
        else:
            return self._recent(dag_id)
        return [run for run in found if run is not None]

    def _recent(self, dag_id: str) -> list[Run]:
        found = list[Run]()
        ended = 0
        for run in self.listed(dag_id):
            if (ended := ended + (run.state in _ENDED)) > SEARCHED_MAX:
                self.warn_once(
                    f"a query sees only the unfinished runs of {dag_id} and its last {SEARCHED_MAX} finished runs"
                )
                known = {(one.id, one.scheduled_at) for one in found}
                unfinished = self.listed(dag_id, ended_since=now() + _SPANS[-1])
                found += (one for one in unfinished if (one.id, one.scheduled_at) not in known)
                return found + self._unscheduled(dag_id, {one.logical_date for one in found})
            found.append(run)
        return found

    def by_run_id(self, runs: Sequence[Run]) -> dict[str, Run]:
        """Return runs other than the own one. The newest has replaced the ended ones with its id."""
        found: dict[str, Run] = {}
        for run in (run for run in runs if run.id != self.own.id):
            if run.run_id not in found and (run.dag_id, run.run_id) != (self._dag_id, self.own.run_id):
                found[run.run_id] = run
            elif run.state not in _ENDED:
                found[f"{run.run_id}{_TWIN}{run.id or len(found)}"] = run
        return found

    def warn_once(self, text: str) -> None:
        """Write a warning to the log, although a sensor asks repeatedly."""
        if text not in self._warned:
            self._warned.add(text)
            warn(f"warning: {text}")

    def start(self, dag_id: str, body: Mapping[str, Any], key: str, *, resets: bool = False) -> bool:
        """Start a run. Return False if any caller has used its run_id, unless it resets that run. Raises Failure."""
        path = f"projects/{self._project}/jobs/{job_name(dag_id)}/runs"
        try:
            kind = "reset" if resets else "run-id"
            self.request(path, body, f"{kind}:{uuid.uuid5(uuid.NAMESPACE_URL, f'{dag_id} {key}')}")
        except Failure as failure:
            if getattr(failure.__cause__, "code", "") == "idempotency_conflict":
                return False
            raise Failure(f"the DAG {dag_id} cannot be started: {failure}") from failure
        return True


def _without_agent() -> tuple[dict[str, Any], dict[str, dict[str, Any]]]:
    """Return the run of `prime job exec`, and the outputs by instance. A list has those of a mapped task."""
    file = job_folder("in") / EARLIER_FILE
    variables = os.environ
    usual = {"state": "success", "reason": None, "dropped": False, "attempts": [{"outputs": "given", "state": ""}]}
    instances = []
    outputs = {}
    given_by_step = json.loads(file.read_bytes()) if file.exists() else {}
    for step, given in given_by_step.items():
        instances.append({**usual, "name": step, "item_of": None})
        outputs[step] = given
        if not isinstance(given, list):
            continue
        for index, item in enumerate(given):
            instances.append({**usual, "name": f"{step}.{index}", "item_of": step, "item": index})
            outputs[f"{step}.{index}"] = item
    run = {"id": variables["PRIME_RUN_ID"], "scheduled_at": variables["SCHEDULED_AT"], "origin": "manual"}
    whole = {**run, "requested_by": "", "started_at": None, "finished_at": None, "instances": instances}
    window = {"start": variables["DSTART"], "end": variables["DEND"]}
    return {"run": whole, "params": json.loads(variables[PARAMS_JSON]), "window": window}, outputs
