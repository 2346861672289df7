"""The versions of a job as the model knows them, and the job files that say the same to prime."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import date, timedelta
from typing import Any, Final

from tests.days.warehouse.timetables import HOUR, Timetable, moment, ms_of

PROJECT: Final = "shop"
TASK: Final = "container"
LISTER: Final = "lister"  # the hook that finds the values of `for_each`
COMMAND: Final = "ready"
FIXED: Final = ("de", "fr")
SKIP: Final = 99
NOT_YET: Final = 75
FATAL: Final = 2


@dataclass(frozen=True)
class Window:
    """The data of a run. more: keys that choose other data, and do not change what a run waits for."""

    hours: int = 0
    days: int = 0
    zone: str = "UTC"
    incremental: bool = False
    more: Mapping[str, str] = field(default_factory=dict)

    @property
    def has_length(self) -> bool:
        """Whether it covers any time."""
        return bool(self.incremental or self.days or self.hours)

    def before(self, end_ms: int) -> int:
        """Return the time that is one `size` earlier."""
        return ms_of(moment(end_ms, self.zone) - timedelta(days=self.days)) - self.hours * HOUR

    def written(self) -> dict[str, str]:
        """Return the block `task.window`."""
        if self.incremental:
            return {"preset": "incremental"}
        size = {"size": f"{self.days}d" if self.days else f"{self.hours}h"} if self.days or self.hours else {}
        return {**size, **self.more, **({"location": self.zone} if self.zone != "UTC" else {})}


@dataclass(frozen=True)
class Need:
    """A dependency on the job that writes a table. more: its other keys."""

    table: str
    rule: str = "all_success"
    disabled: str = "met"
    more: Mapping[str, str] = field(default_factory=dict)


@dataclass(frozen=True)
class Spec:
    """One version of a job. A job is known by its table, which stays when its name changes.

    Attributes:
        after: the table of the job that it follows, if it has no timetable.
        command: what its command waits for: a `file`, or the `previous` tick of its own table.
        door: whether it has an HTTP dependency.
        for_each: `fixed` values, or those `listed` by a hook.
        steps: its task is a step, after one that prepares it and beside one that does not decide.
        revision, revision_since: no number comes twice.
        extras: values by the path of their key, which the checks need not know.
    """

    table: str
    version: int = 0
    format: int = 3
    timetable: Timetable | None = None
    after: str = ""
    window: Window = Window()
    needs: tuple[Need, ...] = ()
    command: str = ""
    door: bool = False
    past: bool = False
    catch_up: bool = False
    needs_ticks: str = ""
    limit: int = 0
    overlap: str = ""
    for_each: str = ""
    skips: bool = False
    workspace: bool = False
    steps: bool = False
    revision: int = 1
    revision_since: date | None = None
    hooks: tuple[Mapping[str, Any], ...] = ()
    extras: Mapping[str, Any] = field(default_factory=dict)

    @property
    def at_once(self) -> int | None:
        """How many runs may work at a time, None for any number."""
        return None if self.overlap == "allow" else self.limit or (1 if self.overlap else None)

    @property
    def needs_all(self) -> bool:
        """Whether each of its ticks has data of its own (docs/schedules.md)."""
        implied = self.catch_up or self.past or self.window.has_length
        return self.needs_ticks == "all" if self.needs_ticks else implied

    def is_build_for(self, reader: Spec) -> bool:
        """Return whether a later success stands for its earlier ticks in the runs of a reader."""
        return not self.needs_all and (self.needs_ticks == "latest" or reader.window.has_length)

    @property
    def upstreams(self) -> list[str]:
        """The tables of the jobs that it names."""
        return [need.table for need in self.needs] + ([self.after] if self.after else [])


def document(spec: Spec, names: Mapping[str, str]) -> dict[str, Any]:
    """Return the job file of a spec. names: of the jobs, by table."""
    file: dict[str, Any] = {"version": spec.format, "name": names[spec.table], "owner": "data@example.com"}
    file["allow"] = ["lost_ticks", "silent_alert"]  # the search draws every combination of keys
    file["schedule"] = spec.timetable.written() if spec.timetable else {"after": names[spec.after]}
    file["task"] = _instance(spec, TASK)
    hooks = [{**_instance(spec, hook["instance"]), **hook} for hook in spec.hooks]
    if spec.for_each:
        file["task"]["config"]["ITEM"] = "{{ .item }}"
    if spec.for_each == "listed":
        hooks.append({**_instance(spec, LISTER), "instance": LISTER, "hooktype": "pre"})
    values = {"fixed": list(FIXED), "listed": f"{{{{ .tasks.{LISTER}.outputs.values }}}}"}
    optional = {
        "dependencies": _dependencies(spec, names),
        "hooks": hooks,
        "task.window": spec.window.written(),
        "task.for_each.values": values.get(spec.for_each),
        "task.skip_exit_code": SKIP if spec.skips else None,
        "behavior.depends_on_past": spec.past,
        "behavior.catch_up": spec.catch_up,
        "behavior.needs_ticks": spec.needs_ticks,
        "behavior.max_active_runs": spec.limit,
        "behavior.overlap": spec.overlap,
        "behavior.expect_gaps": True,  # it draws windows and schedules independently
        "behavior.workspace": spec.workspace,
        "revision": spec.revision != 1 and spec.revision,
        "revision_since": spec.revision_since and str(spec.revision_since),
        **spec.extras,
    }
    for path, value in optional.items():
        if value:
            _put(file, path, value)
    return _as_steps(spec, file) if spec.steps else file


def _as_steps(spec: Spec, file: dict[str, Any]) -> dict[str, Any]:
    task = file.pop("task")
    if "window" in task:
        file["window"] = task.pop("window")
    steps = {"side": {**_instance(spec, "side"), "decides": False}, TASK: task}
    if spec.skips or "latest_only" in task or spec.for_each == "listed":  # a run without its data must be skipped
        steps["side"] |= {"after": [TASK]}
    else:
        steps |= {"first": _instance(spec, "first"), TASK: {**task, "after": ["first"]}}
    file.setdefault("behavior", {})["max_active_steps"] = 2
    return {**file, "steps": {name: {"task": step.pop("name"), **step} for name, step in steps.items()}}


def _put(file: dict[str, Any], path: str, value: object) -> None:
    *blocks, key = path.split(".")
    for block in blocks:
        file = file.setdefault(block, {})
    file[key] = value


def _instance(spec: Spec, role: str) -> dict[str, Any]:
    config = {"IMAGE": "work", "WORK": f"{spec.table} {spec.version} {role}"}
    return {"name": "container", "executor": "sim", "config": config}


def _dependencies(spec: Spec, names: Mapping[str, str]) -> list[dict[str, Any]]:
    found: list[dict[str, Any]] = [
        {"job": names[need.table], "trigger_rule": need.rule, "disabled": need.disabled, **need.more}
        for need in spec.needs
    ]
    if spec.command:
        script = f"{spec.table} {spec.version} {COMMAND}"
        found.append({"command": {"name": COMMAND, "run": script, "every": "3h"}, "timeout": "40h"})
    if spec.door:
        query = {"table": spec.table, "tick": "{{ .SCHEDULE_TIME }}"}
        found.append({"http": {"name": "door", "url": "http://door.test/", "params": query, "headers": {"A": "b"}}})
    return found
