"""The writer of jobs: `agent.jobspec.files.job.parse_job` reads its YAML back to an equal `JobSpec`."""

from __future__ import annotations

import dataclasses
import re
from dataclasses import dataclass
from datetime import timedelta
from enum import StrEnum
from functools import cache
from typing import Any

import yaml

from agent.jobspec.files.json_values import literal_of
from agent.jobspec.jobspec import CONTINUOUS, JobSpec
from agent.jobspec.plain_wording import hides_ticks
from agent.jobspec.timing import duration, time_lists
from agent.jobspec.timing.cron import load_location
from agent.jobspec.timing.cron_sets import EXCEPT
from agent.jobspec.timing.schedules import NO_START

_RARE_LINE_ENDS = re.compile("[\x85\u2028\u2029]")
_DIRECTIONS = re.compile("[\u061c\u200e\u200f\u202a-\u202e\u2066-\u2069]")  # they reorder the text that a reader sees


def plain_job(job: JobSpec) -> dict[str, Any]:
    """Return the keys and values of a job as its author writes them, without values that are defaults."""
    plain: dict[str, Any] = _plain(job)
    plain.pop("partition", None)
    plain.pop("feeds", None)
    plain.pop("edition", None)
    plain.pop("level", None)
    if hides_ticks(job):
        window = plain["task"].pop("window", {})
        if "location" in window:
            plain["task"]["window"] = {"location": window["location"]}
    if job.schedule.start_date == NO_START:
        del plain["schedule"]["start_date"]
    if job.schedule.continuous:
        del plain["schedule"]["continuous"]
        plain["schedule"]["interval"] = CONTINUOUS
    if job.schedule.entries:
        del plain["schedule"]["entries"]
        plain["schedule"] |= _entries(job)
    for param in plain.get("params", {}).values():
        param.pop("timezone", None)
    if time_lists.is_list(job.schedule.interval):
        listed = time_lists.list_of(plain["schedule"].pop("interval"))
        zone = load_location(job.schedule.location)
        plain["schedule"] |= {"times": [at.astimezone(zone).isoformat() for at in listed.times], "final": listed.final}
    if job.steps:
        steps = {step.pop("instance"): {"task": step.pop("name"), **step} for step in plain.pop("steps")}
        awaited = {name for step in job.steps for name in step.after}
        for step in job.steps[1:] if job.workdir else ():
            if step.instance not in awaited:  # without the key, `unordered_steps` would reject the file
                steps[step.instance].setdefault("after", [])
        window = {key: value for key, value in plain["task"].items() if key == "window"}
        forms = ({**window, "steps": steps} if key == "task" else {key: value} for key, value in plain.items())
        return {key: value for form in forms for key, value in form.items()}
    return plain


def _entries(job: JobSpec) -> dict[str, Any]:
    """Return the `interval` and `except` of a job whose entries have params."""
    entries = job.schedule.entries or ()
    interval = [{"cron": one.cron, "params": dict(one.params)} if one.params else one.cron for one in entries]
    days = job.schedule.interval.partition(EXCEPT)[2].split()
    return {"interval": interval} | ({"except": days} if days else {})


def dump_job(job: JobSpec) -> str:
    """Return the YAML of a job, without values that are defaults."""
    # Unlimited width: a folded line would hide where a text really breaks.
    text = yaml.dump(plain_job(job), Dumper=_Dumper, sort_keys=False, allow_unicode=True, width=2**31)
    return _DIRECTIONS.sub(lambda found: f"\\u{ord(found[0]):04X}", text)  # they are in double quotes


class _Dumper(yaml.SafeDumper):
    """Writes texts of several lines as blocks, as people write queries and scripts."""


def _represent_text(dumper: yaml.SafeDumper, text: str) -> yaml.ScalarNode:
    # Unusual line ends are escaped: written as they are, they would be read back as the usual one.
    style = '"' if _RARE_LINE_ENDS.search(text) or _DIRECTIONS.search(text) else "|" if "\n" in text else None
    style = "'" if literal_of(text) else style  # such as 1e3, a number in `state` although not in YAML 1.1
    return dumper.represent_scalar("tag:yaml.org,2002:str", text, style=style)


_Dumper.add_representer(str, _represent_text)


@dataclass(frozen=True, slots=True)
class _Field:
    name: str
    key: str
    is_duration: bool
    always: bool
    default: Any


@cache
def _fields(kind: type) -> tuple[_Field, ...]:
    fields = []
    for item in dataclasses.fields(kind):
        if item.name.startswith("inherits_"):  # it says where a key was written
            continue
        default = item.default if item.default_factory is dataclasses.MISSING else item.default_factory()
        key = item.name.removesuffix("_s")
        always = item.metadata.get("always", False)
        fields.append(_Field(item.name, key, item.name.endswith("_s"), always, default))
    return tuple(fields)


def _plain(value: Any) -> Any:
    if isinstance(value, StrEnum):
        return value.value
    if isinstance(value, tuple):
        return [_plain(item) for item in value]
    if isinstance(value, dict):
        return {key: _plain(item) for key, item in value.items()}
    if not dataclasses.is_dataclass(value):
        return value
    entries = {}
    kind: type = type(value)
    for item in _fields(kind):
        inner = getattr(value, item.name)
        if item.always or inner != item.default:
            is_duration = item.is_duration and inner is not None
            entries[item.key] = duration.format(timedelta(seconds=inner)) if is_duration else _plain(inner)
    return entries
