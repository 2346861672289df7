"""The reader of the entries in a job's `cron` that have their own params, and the keys that conflict with them."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from itertools import combinations
from typing import Final, NamedTuple

from agent.jobspec.files.declared_params import read_value
from agent.jobspec.files.node_reader import Reader
from agent.jobspec.files.params import defaults, of_entry
from agent.jobspec.instances import written_instances
from agent.jobspec.jobspec import CONTINUOUS, CronEntry, JobSpec, NeedsTicks, OnStale, Overlap, ParamSpec, ParamType
from agent.jobspec.python_calls import is_from_airflow
from agent.jobspec.timing import cron
from agent.jobspec.timing.coincidence import shared_time
from agent.jobspec.timing.cron_sets import EXCEPT, split
from agent.jobspec.timing.schedules import is_anchored
from agent.jobspec.window_lengths import has_length
from agent.jobspec.yaml_document import MappingNode, Scalar, nearest, shorten
from agent.jobspec.yaml_document import Sequence as SequenceNode

_KEY: Final = "interval"
_EXAMPLE: Final = '{cron: "0 12 * * *", params: {NAME: VALUE}}'
_OWN_JOBS: Final = "define one job for each set of params"
_PER_KEY: Final = f"use `partitions` instead of params, or {_OWN_JOBS}"
_OF_WHOLE_JOB: Final = dict.fromkeys(
    ("timezone", "location", "window", "start", "times", "except"),
    f"an entry has only `cron` and `params`; set this key on the job, or {_OWN_JOBS}",
)


class WrittenEntry(NamedTuple):
    """An item of `schedule.interval`. reader: None for a plain expression."""

    cron: str
    reader: Reader | None = None


def read_entries(schedule: Reader) -> list[WrittenEntry]:
    """Return the items of `interval`. Their params are read later, by `with_entries`."""
    node = schedule.find(_KEY)
    if isinstance(node, MappingNode):
        schedule.problem(_KEY, "expected a string or a list, got a mapping", hint=f"put it in a list: [{_EXAMPLE}]")
        return []
    if not (isinstance(node, SequenceNode) and any(isinstance(item, MappingNode) for item in node.items)):
        texts = schedule.texts(_KEY)
        return [WrittenEntry(text.strip()) for text in ([texts] if isinstance(texts, str) else texts)]
    entries = []
    for index, item in enumerate(node.items):
        if isinstance(item, Scalar):
            entries.append(WrittenEntry(item.text.strip()))
        elif reader := schedule.item(_KEY, index, item, f"; write a cron expression, or {_EXAMPLE}"):
            text = reader.required("cron", 'a cron expression such as "0 12 * * *"').strip()
            reader.find("params")
            reader.close(hints=_OF_WHOLE_JOB)
            entries += [WrittenEntry(text, reader)] if text else []
    return entries


def with_entries(job: JobSpec, written: Sequence[WrittenEntry], reader: Reader) -> JobSpec:
    """Return a job with its entries and what they imply, if any entry sets a param."""
    own = [_params(job, entry.reader) if entry.reader else () for entry in written]
    if not any(own):
        return job
    schedule = reader.child("schedule")
    if conflicts := list(_conflicts(job, written, schedule)):
        for what, cure in conflicts:
            schedule.problem(_KEY, f"entries with `params` cannot be combined with {what}", hint=cure)
    if conflicts or not job.schedule.interval:  # the draft keeps its entries, so that no other check reports their lack
        drafts = tuple(CronEntry(cron=entry.cron, params=params) for entry, params in zip(written, own, strict=True))
        return replace(job, schedule=replace(job.schedule, entries=drafts))
    parts = [(text, params, entry) for entry, params in zip(written, own, strict=True) for text in split(entry.cron)[0]]
    entries = tuple(CronEntry(cron=text, params=params) for text, params, _entry in parts)
    for text, _params_set, entry in parts:
        _check_required(job, text, entry.reader, schedule)
    _check_coincidence(job, entries, schedule)
    # No run does the work of another, and no repair repeats one.
    behavior = replace(job.behavior, needs_ticks=NeedsTicks.ALL, on_stale=OnStale.IGNORE)
    return replace(job, schedule=replace(job.schedule, entries=entries), behavior=behavior)


def _params(job: JobSpec, entry: Reader) -> tuple[tuple[str, str], ...]:
    """Return the valid params of an entry, sorted by name."""
    given = entry.child("params")
    texts = {}
    for name in given.names():
        if name not in job.params:
            hint = "declare it in the job's `params`, or as an argument of its function"
            given.problem(name, f"the job has no param {shorten(name)}{nearest(name, job.params)}", hint=hint)
        elif (text := _value(given, name, job.params[name])) is not None:
            texts[name] = text
    return tuple(sorted(texts.items()))


def _value(given: Reader, name: str, param: ParamSpec) -> str | None:
    node = given.find(name)
    if node is None:
        if param.default is not None:  # null could mean the default, or no value
            given.problem(name, "has no value", hint="set one, or remove the key to use the default")
    elif param.type is ParamType.FILE:
        hint = "add the file to the job's `files`, and pass its path in a string param"
        given.problem(name, "a scheduled run cannot upload a file", hint=hint)
    elif _has_template(given, name):
        hint = "write a constant, and put the template in the task's `env` or command"
        given.problem(name, "an entry's params cannot contain templates", hint=hint)
    else:
        return read_value(given, param, name)
    return None


def _has_template(given: Reader, name: str) -> bool:
    nodes = [given.find(name)]
    for node in nodes:  # grows in the loop
        if isinstance(node, SequenceNode):
            nodes += node.items
        elif isinstance(node, MappingNode):
            nodes += (entry.value for entry in node.entries.values())
    return any(isinstance(node, Scalar) and "{{" in node.text for node in nodes)


def _conflicts(job: JobSpec, written: Sequence[WrittenEntry], schedule: Reader) -> Iterator[tuple[str, str]]:
    """Yield the settings that entries do not support, each with what to do instead."""
    behavior = job.behavior
    texts = [entry.cron.lower() for entry in written]
    fixed = any(is_anchored(text) or CONTINUOUS in text for text in texts) or schedule.has("times")
    window = job.task.window
    has_window = (window is not None and window.preset) or has_length(job, window)
    latest_only = any(instance.latest_only for _path, instance in written_instances(job))
    reruns = behavior.lookback or behavior.on_stale in (OnStale.RUN, OnStale.WAIT)
    remove = f"remove that key, or {_OWN_JOBS}"
    settings = (
        (fixed, f"@every, @once, {CONTINUOUS} or `times`", f"use cron expressions, or {_OWN_JOBS}"),
        (any(EXCEPT in text for text in texts), "`except` in an expression", "list the days in `schedule.except`"),
        (is_from_airflow(job), "a DAG", "start it from another job, or define one DAG for each set of params"),
        (has_window, "a window", f"write `window: null` if the job needs none; otherwise {_PER_KEY}"),
        (job.state, "`state`, which all runs share", _PER_KEY),
        (job.partitions, "`partitions`", f"remove the params to run every key at these times, or {_OWN_JOBS}"),
        (behavior.catch_up, "`catch_up`", remove),
        (behavior.depends_on_past, "`depends_on_past`", remove),
        (latest_only, "`latest_only`", remove),
        (behavior.needs_ticks is NeedsTicks.LATEST and not job.state, "`needs_ticks: latest`", remove),
        (behavior.disable_after, "`disable_after`, which would stop all entries", remove),
        (behavior.overlap not in (None, Overlap.QUEUE, Overlap.ALLOW), f"`overlap: {behavior.overlap}`", "use `queue`"),
        (reruns, "`on_stale` or `lookback`, because repairs skip the job", f"set `on_stale: ignore`, or {_OWN_JOBS}"),
    )
    return ((what, cure) for is_set, what, cure in settings if is_set)


def _check_required(job: JobSpec, text: str, entry: Reader | None, schedule: Reader) -> None:
    for name, param in job.params.items():
        is_required = param.must_be_set and param.type is not ParamType.FILE
        if is_required and not (entry and entry.child("params").has(name)):
            default = "" if name == job.behavior.one_per else "a default or "
            hint = f"set it in every entry, or give it {default}`required: false`"
            schedule.problem(_KEY, f"the entry {shorten(text)} does not set the required param {name}", hint=hint)


def _check_coincidence(job: JobSpec, entries: Sequence[CronEntry], schedule: Reader) -> None:
    """Reject entries with different params that can be due at once, because a job has only one run for each time."""
    location = job.schedule.location
    values = {entry: defaults(job.params) | of_entry(job.params, entry) for entry in entries}
    for one, other in combinations(entries, 2):
        if values[one] != values[other] and (at := shared_time(one.cron, other.cron, location)):
            both = f"the entries {shorten(one.cron)} and {shorten(other.cron)} have different params"
            moved = f", when the clocks change in {location}" if at.tzinfo is cron.load_location(location) else ""
            hint = "move one of them by a minute; to run several values at once, use `partitions` or `for_each`"
            schedule.problem(_KEY, f"{both}, but can be due at once, as on {at:%Y-%m-%d at %H:%M}{moved}", hint=hint)
            return
