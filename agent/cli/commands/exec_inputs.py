"""`prime job exec --from-run`: what an instance takes from a run in the cluster, with the caller's rights."""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from datetime import datetime
from typing import TYPE_CHECKING, Any

from agent.cli.commands import local_job, named_run
from agent.cli.commands.submission import param_texts
from agent.cli.common import REFUSED, USAGE, client_errors, fail, listed, make_client
from agent.cli.terminal.streams import plain
from agent.client.errors import Refused
from prime._contract import IDLE, INPUTS_FILE, STATE_LOAD

if TYPE_CHECKING:
    from agent.cli import api
    from agent.jobspec.bundle import Bundle
    from agent.jobspec.template_lookups import TaskOutputs
    from agent.jobspec.timing.window import Interval


@dataclass(frozen=True, slots=True)
class SourceRun:
    """A run of the job. Its methods exit with an error where it lacks what they need."""

    client: api.Client
    detail: api.RunDetailAnswer

    @classmethod
    def find(cls, text: str, job: str) -> SourceRun:
        """Return the run that an id, or the name of a job, stands for."""
        with client_errors():
            client = make_client()
            detail = client.get(("runs", named_run.find(client, text)))
        run = detail["run"]
        is_member = run["job"].startswith(f"{job}.") and local_job.find(job)[2].partitions
        if run["job"] != job and not is_member:
            fail(plain(f"--from-run: expected a run of {job}, but {run['id']} belongs to {run['job']}"), USAGE)
        return cls(client, detail)

    @property
    def id(self) -> str:
        """Its whole id."""
        return self.detail["run"]["id"]

    @property
    def at(self) -> datetime:
        """Its scheduled time."""
        return datetime.fromisoformat(self.detail["run"]["scheduled_at"])

    @property
    def interval(self) -> Interval | None:
        """Its window, if that has a length."""
        from agent.jobspec.timing.window import Interval

        window = self.detail["window"]
        found = window and Interval(datetime.fromisoformat(window["start"]), datetime.fromisoformat(window["end"]))
        return found if found and found.start < found.end else None

    def params(self, *, but: tuple[str, ...]) -> list[str]:
        """Return its params as texts of --param: those that the job still has, and that the user has not given."""
        from agent.jobspec.files.params import as_given
        from agent.jobspec.jobspec import ParamType

        declared = local_job.find(self.detail["run"]["job"])[2].params
        values = self.detail["params"]
        own = param_texts(but)
        if values is None and declared.keys() - own.keys():
            fail(f"the params for run {self.id} are not available; pass each one with --param", REFUSED)
        for name in sorted(declared.keys() & (values or {}).keys() - own.keys()):
            if declared[name].type is ParamType.FILE:
                fail(f"run {self.id} used an upload, which stays on the cluster; pass --upload {name}=FILE", USAGE)
        given = {name: as_given(declared[name], one) for name, one in (values or {}).items() if name in declared}
        texts = {name: one if isinstance(one, str) else json.dumps(one) for name, one in given.items()}
        return [f"{name}={text}" for name, text in texts.items() if name not in own]

    def state(self) -> dict[str, Any]:
        """Return the state that it has loaded; nothing if its job had none."""
        if not any(one["name"] == STATE_LOAD for one in self.detail["run"]["instances"]):
            return {}
        with client_errors():
            found = self.client.get(("runs", self.id, "outputs"), instance=STATE_LOAD)["outputs"]
        return dict(found[0]["outputs"].get("value", {})) if found else {}

    def chosen(self, instance: str | None, item: str | None) -> tuple[str | None, str | None]:
        """Return --instance and --item. The former can name an item, and its default is the only step that failed."""
        tasks = [one for one in self.detail["run"]["instances"] if one["type"] == "task" and not one["dropped"]]
        if named := [one for one in tasks if one["item_of"] and one["name"] == instance]:
            return named[0]["item_of"], item or instance
        failed = [one["name"] for one in tasks if one["state"] == "failed" and not one["item_of"]]
        return failed[0] if instance is None and len(failed) == 1 else instance, item

    def _items(self, instance: str) -> list[api.InstanceView]:
        return [one for one in self.detail["run"]["instances"] if one["item_of"] == instance and not one["dropped"]]

    def item(self, bundle: Bundle, instance: str, text: str | None) -> tuple[str, str | None]:
        """Return the name of the item that --item chooses, and its value as JSON. Default: the only one that failed."""
        from agent.jobspec.instances import has_items

        if not has_items(bundle.job, instance):
            if text is not None:
                fail(f"--item requires `for_each`, which {instance} does not use", USAGE)
            return instance, None
        items = self._items(instance)
        if text is None:
            found = items if len(items) == 1 else [one for one in items if one["state"] == "failed"]
        else:
            found = [one for one in items if text in (one["name"], _label(one["item"]))]
            found = found or [one for one in items if one["name"] == f"{instance}.{text}"]
        if len(found) != 1:
            shown = listed([f"{one['name']} ({_label(one['item'])})" for one in found or items]) or "none found"
            fail(plain(f"--item must be the name or value of an item in run {self.id}: {shown}"), USAGE)
        return found[0]["name"], json.dumps(found[0]["item"])

    def outputs(self, bundle: Bundle, instance: str) -> dict[str, TaskOutputs]:
        """Return the outputs of the instances before one, for its templates. A function gets their values instead."""
        from agent.jobspec.bundle import before, plan, spec_of
        from agent.jobspec.python_calls import step_kind
        from agent.jobspec.template_lookups import TaskOutputs

        config = spec_of(bundle.job, instance).config
        known = {one["name"]: one for one in self.detail["run"]["instances"]}
        if step_kind(config).values is not None and not any(".tasks" in text for text in config.values()):
            return {}
        found = {}
        for name in before(plan(bundle), instance) & known.keys():
            with client_errors():
                views = self.client.get(("runs", self.id, "outputs"), instance=name)["outputs"]
            kept = {one["instance"]: one["outputs"] for one in views}
            results = tuple(
                {"item": one["item"], "state": one["state"], "outputs": kept.get(one["name"], {}), "left": {}}
                for one in self._items(name)
            )
            note = f"it is {known[name]['state']} in run {self.id}"
            found[name] = TaskOutputs(kept.get(name, {}), note, results if known[name]["for_each"] else None)
        return found

    def inputs(self, bundle: Bundle, instance: str, name: str) -> tuple[dict[str, bytes], list[Iterator[bytes]]]:
        """Return the files with the inputs of an instance, and those of its values. name: that of its item."""
        from agent.jobspec.instances import tasks_of
        from agent.jobspec.partitions import inputs_of
        from agent.jobspec.python_calls import step_kind
        from agent.worker.start.wanted import jobs_read, wanted_by

        wanted = wanted_by(bundle.job, instance)
        task = tasks_of(bundle.job).get(instance)
        steps = () if wanted is None else (*wanted.steps, *filter(None, [wanted.item]))
        if not steps and not jobs_read(bundle.job, wanted):
            return {}, []
        states = {one["name"]: one["state"] for one in self.detail["run"]["instances"]}
        if lacking := [step for step in steps if states.get(step) not in ("success", "skipped", "failed")]:
            fail(plain(f"run {self.id} has no values from {listed(lacking)}; choose another run"), REFUSED)
        with client_errors():
            values = step_kind(task.config).values if task is not None else None
            found = self.client.get(("runs", self.id, "inputs"), instance=name, values=values)
        files = {path: text.encode() for path, text in found["files"].items()}
        read = inputs_of(bundle.job, json.loads(files.get(INPUTS_FILE, b"{}")))
        if lacking := [*{*jobs_read(bundle.job, wanted)} - read]:
            fail(plain(f"run {self.id} did not read {listed(lacking)}; apply the job and run it first"), REFUSED)
        return files, [self._value(one) for one in found["values"]]

    def _value(self, source: api.SourceView) -> Iterator[bytes]:
        from agent.runtable.indexes.gate_index import TICK_ORIGINS
        from agent.util.value_file import gone_value

        query: api.RunValueQuery = {"instance": source["instance"], "position": source["position"]}
        try:
            yield from self.client.text(("runs", source["run"], "value"), **query)
        except Refused as refused:
            if refused.code != "gone":
                raise
            origin = self.client.get(("runs", source["run"]))["run"]["origin"]
            yield gone_value(refused.detail, source["run"], of_tick=origin in TICK_ORIGINS, for_tick=False)


def _label(item: object) -> str:
    item = item["label"] if isinstance(item, dict) and item.keys() == IDLE.keys() else item
    return item if isinstance(item, str) else json.dumps(item)


def as_file(outputs: Mapping[str, TaskOutputs]) -> bytes:
    """Return the outputs of instances in the form of --outputs."""
    known = {name: one for name, one in outputs.items() if one.values or one.results}
    return json.dumps({name: one.results or one.values for name, one in known.items()}).encode()
