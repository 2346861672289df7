"""The job of a DAG: a step for each task, and the assets that tell the task `airflow` about the graph."""

from __future__ import annotations

import json
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from graphlib import TopologicalSorter
from typing import Any, Final

import msgspec

from agent.jobspec.files.airflow import AirflowConfig
from agent.jobspec.files.pools import DEFAULT_POOL, DEFAULT_QUEUE
from agent.jobspec.guarded_secrets import SENSITIVE
from agent.jobspec.python_calls import Kind
from agent.jobspec.template.reads import paths_read
from agent.project.airflow import loops, schedules
from agent.project.airflow.consumers import Consumer, inlets_of, updated_by
from agent.project.airflow.facts import Dag, Task, Timing
from agent.project.airflow.findings import RETRIES_MAX
from agent.project.airflow.receivers import Receiver
from agent.project.airflow.surroundings import layout_of
from agent.project.airflow.watchers import Publisher
from agent.util.kept_names import KEEP
from prime._contract import DAG_INDEX, DAG_ROLE, SKIPPED
from prime._dag_contract import (
    CALLBACKS,
    CONNECTION,
    DAG_FILE,
    EXPAND,
    EXTRA,
    MISSED,
    PARTITION_KEY,
    SETS,
    VALUES_FILE,
    VARIABLE,
    WatcherDescription,
    deadline_job,
    partitions_job,
)

PLUGIN: Final = "airflow"
EXIT_CODES: Final = {"success": 0, "up_for_retry": 1, "upstream_failed": 97, "failed": 98, "skipped": SKIPPED}
PAUSES: Final = ((5, 75), (30, 76), (300, 77))  # seconds, and the exit code with which an attempt asks for them
_LIMITS: Final = "timeout: 720h, queue_timeout: 720h"  # Airflow has no such limits
_EVENTS: Final = {"type": "json", "default": {}, "description": "the events of assets that have started the run"}
_WAITS: Final = [{"exit_code": code, "action": "wait", "delay": f"{seconds}s"} for seconds, code in PAUSES]
_RETRY: Final = {"count": 0, "rules": [*_WAITS, {"exit_code": EXIT_CODES["failed"], "action": "fail"}]}
_SETS_RETRY: Final = {"count": 8, "delay": "10s", "exponential_backoff": True}
_SERIAL: Final = {"max_active_runs": 1, "overlap": "queue", "retry": {**_RETRY, **_SETS_RETRY}}
_PARTITION: Final = {"default": "", "description": "dag_run.partition_key"}
_POSTED: Final = {
    EXTRA: {"type": "json", "default": {}, "description": "the event's extra"},
    PARTITION_KEY: {"default": "", "description": "the event's partition key"},
}
_PENDING: Final = {"note": "resetting this state discards the pending partitions"}  # they are in extra state rows
_INTERVAL: Final = {"default": "", "description": "START/END of the run that has written the dataset"}


def defaults_of(source: AirflowConfig) -> str:
    """Return the keys of a DAG's job that a this.yaml can change."""
    behavior = f"{_LIMITS}, workspace: true" if source.workspace else _LIMITS
    return f"behavior: {{{behavior}}}\n"


@dataclass(frozen=True, kw_only=True)
class Translation:
    """A DAG with its surroundings.

    Attributes:
        dag: after `loops.unrolled`.
        major, minor: the version of Airflow.
        executor, config: of all its steps.
        consumers: the DAGs of its namespace that run on assets, by their ids.
        histories: the assets and aliases whose past events its namespace keeps. None with Airflow 2.
        publishers: the jobs that publish the events of its assets' watchers, and its assets' receivers.
    """

    dag: Dag
    source: AirflowConfig
    major: int
    minor: int = 0
    executor: str
    config: Mapping[str, str]
    consumers: Mapping[str, Consumer]
    histories: frozenset[str] | None = None
    publishers: Sequence[str] = ()

    def spec(self, namespace: str) -> dict[str, Any]:
        """Return the keys of the job. Raises ValueError as `schedules.keys_of`."""
        dag = self.dag
        if isinstance(dag, Publisher):
            return self._of_publisher(dag, namespace)
        if isinstance(dag, Receiver):
            return self._of_receiver(dag, namespace)
        behavior = {
            "catch_up": schedules.catches_up(dag.schedule),
            "max_active_runs": max(1, dag.max_active_runs),
            "max_active_steps": max(1, dag.max_active_tasks),
            "retry": _RETRY,
            **_given(starts_disabled=dag.starts_paused),
            **_given(timeout=dag.timeout_s and f"{dag.timeout_s:.3f}s"),
            **_given(disable_after=dag.disable_after if schedules.repeats(dag.schedule) else 0),
        }
        hook = {
            "name": PLUGIN,
            "instance": CALLBACKS,
            "hooktype": "teardown",
            **self._running(Kind.DAG_CALLBACKS.value),
        }
        return {
            "version": 3,
            "name": dag.job,
            "owner": dag.owner or namespace,
            **_given(description=dag.description, hooks=[hook] if dag.callbacks else None),
            **schedules.keys_of(dag.schedule),
            "api": True,
            "files": list(self.source.entries),
            "params": {
                "conf": {"type": "json", "default": {}, "description": "dag_run.conf, and values of the DAG's params"},
                "run_id": {"default": "", "description": "the id of the run in Airflow's terms"},
                "dates": {"type": "json", "default": {}, "description": "set by Airflow's REST API"},
                **_given(data_interval=_INTERVAL if self.major == 2 and dag.schedule.assets else None),
                **_given(asset_events=_EVENTS if dag.schedule.assets else None),
                **({PARTITION_KEY: _PARTITION} if dag.schedule.partitioned else {}),
            },
            "behavior": behavior,
            "metadata": {"kubernetes": {"large_outputs": True}},
            "steps": dict(self._steps()),
        }

    def companions(self, namespace: str) -> Iterator[dict[str, Any]]:
        """Yield the keys of the jobs that serve the DAG. They have its assets, and are applied with it."""
        dag = self.dag
        common = self._generated(namespace)
        if dag.deadlines:
            yield {
                "name": deadline_job(dag.job),
                "description": f"Calls the callbacks for the missed deadlines of {dag.dag_id}.",
                **common,
                "params": {MISSED: {"type": "json", "description": "the DAG's run, and which deadline it missed"}},
                "behavior": {"retry": _RETRY},
                "steps": {"callback": {"task": PLUGIN, **self._running(Kind.DAG_DEADLINE.value)}},
            }
        if dag.schedule.partitioned == "assets":
            yield {
                "name": partitions_job(dag.dag_id),
                "description": f"Starts {dag.dag_id} for each complete partition of its assets.",
                **common,
                "params": {"asset_events": _EVENTS},
                "state": _PENDING,
                "behavior": _SERIAL,
                "steps": {"match": {"task": PLUGIN, **self._running(Kind.DAG_PARTITIONS.value)}},
            }

    def _of_publisher(self, dag: Publisher, namespace: str) -> dict[str, Any]:
        module, _, name = dag.watcher.classpath.rpartition(".")
        return {
            "name": dag.job,
            "description": f"Updates {dag.watcher.asset['name']} for each event of its watcher.",
            **self._generated(namespace),
            "trigger": {"watch": {"function": f"{module}:{name}", "every": "1s"}},
            "behavior": {**_SERIAL, "workspace": False},
            "metadata": {"kubernetes": {"large_outputs": True}},
            "steps": dict(self._steps(Kind.DAG_PUBLISH)),
        }

    def _of_receiver(self, dag: Receiver, namespace: str) -> dict[str, Any]:
        steps = self._steps(Kind.DAG_PUBLISH)
        return {
            "name": dag.job,
            "description": f"Updates {dag.asset['name']} for each event from the REST API.",
            **self._generated(namespace),
            "params": _POSTED,
            "behavior": {**_SERIAL, "workspace": False},
            "metadata": {"kubernetes": {"large_outputs": True}},
            "steps": {name: _without_tables(step) for name, step in steps},
        }

    def _generated(self, namespace: str) -> dict[str, Any]:
        """Return the keys that all jobs beside a DAG have."""
        return {
            "version": 3,
            "owner": self.dag.owner or namespace,
            **schedules.keys_of(Timing()),
            "api": True,
            "files": list(self.source.entries),
        }

    @cached_property
    def _known_consumers(self) -> list[str]:
        """The DAGs that its tasks can start, and the DAG itself if its job for partitions needs the condition."""
        own = [self.dag.dag_id] if self.dag.schedule.partitioned == "assets" else []
        return sorted({*self._started(*self.dag.tasks.values()), *own})

    def assets(self) -> dict[str, bytes]:
        """Return the assets of the job."""
        dag = self.dag
        source = self.source
        later = _given(
            loops=msgspec.to_builtins(dag.loops),
            deadlines=msgspec.to_builtins(dag.deadlines),
            allowed_run_types=dag.allowed_run_types,
            hold_future_runs=True,  # only 0.30.0 reads this and the next, during a rolling upgrade
            exact_context=True,
            release=(self.major, self.minor),
            partitioned=dag.schedule.partitioned,
            publishers=self.publishers,
            watcher=_watcher_of(dag) if isinstance(dag, Publisher) else None,
            receives=dag.asset if isinstance(dag, Receiver) else None,
        )
        graph = {  # a `DagDescription`, apart from the keys for which `described` has a default
            "dag_id": dag.dag_id,
            "file": dag.file,
            "tags": dag.tags,
            "major": self.major,
            **layout_of(source, self.config),
            "catchup": dag.schedule.catchup,
            "callbacks": dag.callbacks,
            "leaves": self._leaves,
            "exit_codes": EXIT_CODES,
            "pauses": PAUSES,
            "sensitive": SENSITIVE,
            "consumers": {one: msgspec.to_builtins(self.consumers[one]) for one in self._known_consumers},
            "tasks": {task_id: self._for_attempts(task_id, task) for task_id, task in dag.tasks.items()},
            **later,
        }
        return {DAG_FILE: as_asset(graph), VALUES_FILE: values_template(secrets_of(source, self.config))}

    def _running(self, role: str, **more: str) -> dict[str, Any]:
        more |= {KEEP: "true"} if self.source.keep else {}
        return {"config": {**self.config, DAG_ROLE: role, **more}, **_given(executor=self.executor)}

    def _steps(self, kind: Kind = Kind.DAG_TASK) -> Iterator[tuple[str, dict[str, Any]]]:
        tasks = self.dag.tasks
        for task_id in self._in_order:
            task = tasks[task_id]
            after = [tasks[one].step for one in self._awaited(task_id)]
            rule = "all_done" if self._judges(task) and not _starts_at_once(task) else task.rule
            order: dict[str, Any] = {"after": after, "trigger_rule": rule} if after else {}
            common = {
                "task": PLUGIN,
                "skip_exit_code": EXIT_CODES["skipped"],
                "upstream_failed_exit_code": EXIT_CODES["upstream_failed"],
            }
            running = self._running(f"{kind} {task_id}")
            if task.length is not None:
                expand = task.step + EXPAND
                yield expand, {**common, **order, **self._running(f"{Kind.DAG_EXPAND} {task_id}"), "decides": False}
                items = {
                    "values": f'{{{{ index .tasks "{expand}" "outputs" "indexes" }}}}',
                    **_given(at_once=task.at_once),
                }
                order = {"after": [expand], "for_each": items}
                running = self._running(f"{Kind.DAG_TASK} {task_id}", **{DAG_INDEX: "{{ .item }}"})
            yield task.step, {**common, **order, **running, **_own_keys(task), "decides": task_id in self._leaves}
            if any(self.consumers[one].producers for one in self._started(task)):
                order = {"after": [task.step], "trigger_rule": "all_done"}  # each successful item is an update
                yield (
                    task.step + SETS,
                    {**common, **order, **self._running(f"{Kind.DAG_SETS} {task_id}"), "retry": _SETS_RETRY},
                )

    def _started(self, *tasks: Task) -> list[str]:
        """Return the DAGs that can run on the outlets of some tasks."""
        if any(task.aliases for task in tasks):
            return sorted(self.consumers)
        outlets = {asset for task in tasks for asset in task.outlets}
        return (
            sorted(dag_id for dag_id, one in self.consumers.items() if outlets.intersection(one.assets))
            if outlets
            else []
        )

    @cached_property
    def _in_order(self) -> list[str]:
        return list(TopologicalSorter(self._before).static_order())

    @cached_property
    def _before(self) -> dict[str, tuple[str, ...]]:
        """The tasks directly before each task, including the gate of the previous iteration."""
        gates = {task_id: loops.previous_gate(self.dag, task) for task_id, task in self.dag.tasks.items()}
        return {task_id: (*self.dag.tasks[task_id].after, *filter(None, [gate])) for task_id, gate in gates.items()}

    @cached_property
    def _above(self) -> dict[str, frozenset[str]]:
        """All tasks before each task."""
        found: dict[str, frozenset[str]] = {}
        for task_id in self._in_order:
            after = self.dag.tasks[task_id].after
            found[task_id] = frozenset(after).union(*(found[one] for one in after))
        return found

    @cached_property
    def _leaves(self) -> list[str]:
        """The tasks that decide the state of a run."""
        tasks = self.dag.tasks
        awaited = {one for task in tasks.values() if task.counts for one in task.after}
        found = [task_id for task_id in self._in_order if tasks[task_id].counts and task_id not in awaited]
        return found or self._in_order[-1:]

    def _awaited(self, task_id: str) -> list[str]:
        """Return the tasks that end before a task is judged. A teardown waits for the work of its setups."""
        tasks = self.dag.tasks
        task = self.dag.tasks[task_id]
        setups = {one for one in task.after if task.teardown and tasks[one].setup}
        work = (one for one in self._above[task_id] if setups & self._above[one]) if setups else ()
        return sorted({*self._before[task_id], *task.setups, *work, *_lists(task.length)})

    def _judges(self, task: Task) -> bool:
        """Return whether the attempt applies the trigger rule. The run table sees neither items nor setups."""
        if task.length is not None:
            return True
        if task.iteration > 1 and task.rule != "all_success":  # the rule must not see the previous gate
            return True
        if task.rule == "always":
            return False
        if any(self.dag.tasks[one].length is not None for one in task.after):
            return True
        if task.rule == "all_done_setup_success":  # a teardown
            return True
        if task.rule == "all_success":  # it covers the setups directly before the task
            return not {*task.setups} <= {*task.after}
        return bool(task.setups)

    def _for_attempts(self, task_id: str, task: Task) -> dict[str, Any]:
        """Return the `TaskDescription` of a task."""
        return {
            "after": task.after,
            "rule": task.rule,
            "length": task.length,
            "group": task.group,
            "empty": task.empty,
            "setup": task.setup,
            "setups": task.setups,
            "past": task.past,
            "past_below": task.past_below,
            "aliases": task.aliases,
            "reports": task.reports,
            "assets": task.assets,
            "operator": task.classes[0] if task.classes else None,
            "retries": min(task.retries, RETRIES_MAX),
            "judges": self._judges(task),
            "lists": sorted(_lists(task.length)),
            "skippers": sorted(one for one in self._above[task_id] if self.dag.tasks[one].skips),
            "consumers": self._started(task),
            "outlets": list(dict.fromkeys(task.outlets)),
            "backoff": None if task.backoff in (1, 2) else (task.delay_s, task.backoff, task.max_delay_s),
            **_given(loop=task.loop, iteration=task.iteration, copy_of=task.copy_of),
            **_given(start_date=task.start_date, end_date=task.end_date, run_as_user=task.run_as_user),
            **(
                {}
                if self.histories is None
                else _given(inlets=inlets_of(task), histories=updated_by(task, self.histories))
            ),
        }


def as_asset(value: object) -> bytes:
    """Return JSON as an asset, which is a template."""
    return json.dumps(value).replace("{{", "{\\u007b").encode()


def secrets_read(templates: Iterable[str]) -> set[str]:
    """Return the names of the secrets in some templates."""
    return {path[1] for text in templates for path in paths_read(text) if path[0] == "secret" and path[1:]}


def secrets_of(source: AirflowConfig, config: Mapping[str, str]) -> set[str]:
    """Return the names of the secrets that the config and the secret files of a task need."""
    return secrets_read(config.values()) | source.secrets_of_files


def values_template(secrets: Iterable[str]) -> bytes:
    """Return the asset that gives an attempt the Variables and Connections, and these further secrets."""
    others = ", ".join(f'"{name}": {{{{ toJson .secret.{name} }}}}' for name in sorted(secrets))
    found = ", ".join(f'{{{{ toJson (withPrefix "{prefix}" .secret) }}}}' for prefix in (VARIABLE, CONNECTION))
    return f'{{"variables": {{{{ toJson .proj }}}}, "secrets": [{found}], "hidden": {{ {others} }} }}\n'.encode()


def _own_keys(task: Task) -> dict[str, Any]:
    """Return the retries, the pool and the tables of a step. With another factor than 2, an attempt waits itself."""
    doubles = task.backoff == 2
    least_s = min(task.delay_s, task.max_delay_s or task.delay_s) if task.backoff > 1 else 0
    retry = {
        "count": min(task.retries, RETRIES_MAX),
        "delay": f"{task.delay_s if task.backoff in (1, 2) else least_s:.3f}s",
        "exponential_backoff": doubles,
        **_given(max_delay=doubles and task.max_delay_s and f"{task.max_delay_s:.3f}s"),
    }
    return _given(
        retry=retry if task.retries else None,
        pool="" if task.pool == DEFAULT_POOL else task.pool,
        pool_slots=0 if task.pool_slots == 1 else task.pool_slots,
        queue="" if task.queue == DEFAULT_QUEUE else task.queue,
        max_active=task.max_active,
        priority_weight=0 if task.priority == 1 else task.priority,
        reads=[_literal(asset) for asset in task.inlets],
        writes=[_literal(asset) for asset in task.outlets],
    )


def _without_tables(step: Mapping[str, Any]) -> dict[str, Any]:
    """Return a receiver's step, which must not count as a writer: it only hears that another system has written."""
    return {key: value for key, value in step.items() if key != "writes"}


def _watcher_of(publisher: Publisher) -> WatcherDescription:
    host = publisher.host
    task_id, task = next(iter(host.tasks.items()))
    return {
        "dag_id": host.dag_id,
        "task_id": task.copy_of or task_id,
        "uri": publisher.watcher.asset["uri"],
        "position": publisher.watcher.position,
    }


def _starts_at_once(task: Task) -> bool:
    """Return whether a task waits for no other. Even with the rule `always`, an iteration waits for its gate."""
    return task.rule == "always" and task.iteration <= 1


def _lists(formula: Sequence[Any] | None) -> Iterator[str]:
    """Yield the tasks whose results a formula counts."""
    if formula and formula[0] == "xcom":
        yield formula[1]
    elif formula and formula[0] != "fixed":
        yield from (task_id for part in formula[1:] for task_id in _lists(part))


def _literal(text: str) -> str:
    return text.replace("{{", '{{ "{{" }}')


def _given(**keys: object) -> dict[str, Any]:
    """Return the keys that have a value."""
    return {name: value for name, value in keys.items() if value}
