"""What editing each field of the types nested in a job does, such as those of `BehaviorSpec`.

The edits are derived from the fields' annotations, and made wherever `JOBS` contain a value of the type.
"""

from __future__ import annotations

from collections import defaultdict
from dataclasses import fields, is_dataclass, replace
from enum import Enum
from functools import cache
from types import NoneType, UnionType
from typing import get_args, get_origin, get_type_hints

from msgspec import UnsetType

from agent.jobspec import jobspec as spec
from tests.jobspec.key_roles import SAMPLES, WITH_STEPS, effects

_RULES = (spec.RetryRule(exit_code=3, action=spec.RetryAction.RETRY),)
_STEP = replace(
    WITH_STEPS.steps[0],
    for_each=spec.ForEachSpec(values=("a",)),
    retry=spec.HookRetrySpec(rules=_RULES),
    alert=spec.AlertSpec(sla_miss=(spec.SlaMissAlert(),)),
)
_ASKING_STEP = replace(WITH_STEPS.steps[0], approval=spec.ApprovalSpec())
_DEPENDENCY = spec.DependencySpec(type=spec.DependencyType.EXTRA)
_WITH_MOST = replace(
    WITH_STEPS,
    task=replace(WITH_STEPS.task, window=spec.WindowSpec(size="1d")),
    steps=(_STEP, *WITH_STEPS.steps[1:]),
    behavior=spec.BehaviorSpec(
        retry=spec.RetrySpec(rules=_RULES),
        notify=(spec.NotifySpec(on="failure"),),
        webhook=(spec.WebhookSpec(on="failure", endpoints=(spec.EndpointSpec(url="https://hook"),)),),
    ),
    dependencies=(replace(_DEPENDENCY, http=spec.HttpDependencySpec(name="up", url="https://up")),),
    metadata=spec.MetadataSpec(kubernetes=spec.KubernetesSpec(tolerations=(spec.TolerationSpec(),))),
    params={
        "limit": spec.ParamSpec(default="1"),
        "shop": spec.ParamSpec(required=False),
    },
)
_WEBHOOK = spec.WebhookTriggerSpec(secret="HOOK", signature=spec.SignatureSpec(header="X-Signature"))
JOBS = (
    _WITH_MOST,
    replace(WITH_STEPS, schedule=replace(WITH_STEPS.schedule, entries=(spec.CronEntry(cron="@daily"),))),
    replace(WITH_STEPS, steps=(_ASKING_STEP, *WITH_STEPS.steps[1:])),
    replace(WITH_STEPS, trigger=spec.TriggerSpec(webhook=_WEBHOOK, files=spec.FilesTriggerSpec(pattern="/drop"))),
    replace(
        WITH_STEPS,
        dependencies=(replace(_DEPENDENCY, command=spec.CommandDependencySpec(name="ready", run="true")),),
        feeds=spec.FeedSpec(job="orders", source="/drop"),
    ),
)
"""Jobs that together contain every nested type. Add a value of each new type."""

_EDITED = {
    (spec.CronEntry, "params"): (("shop", "north"),),
    (spec.ParamSpec, "type"): spec.ParamType.INTEGER,
    (spec.WatchTriggerSpec, "arguments"): {"token": spec.WatchArgument.SECRET},
}
"""The new values of the fields for which not just any value of their type will do."""


def _types_in(annotation):
    """Yield the dataclasses that an annotation mentions."""
    if is_dataclass(annotation):
        yield annotation
    for argument in get_args(annotation):
        yield from _types_in(argument)


@cache
def _annotations(spec_type):
    return get_type_hints(spec_type)


def holds_specs(spec_type, name):
    """Return whether a field contains values of other types of a job."""
    return any(_types_in(_annotations(spec_type)[name]))


def nested_types():
    """Return every type that a job can contain, apart from its task, steps and hooks."""
    found = [spec.JobSpec]
    for spec_type in found:  # grows in the loop
        mentioned = (inner for annotation in _annotations(spec_type).values() for inner in _types_in(annotation))
        found += [inner for inner in dict.fromkeys(mentioned) if inner not in found]
    return [spec_type for spec_type in found if spec_type not in SAMPLES]


def _other_value(annotation, value):
    """Return a value of a type that differs from the given one."""
    if get_origin(annotation) is UnionType:
        annotation = next(option for option in get_args(annotation) if option not in (NoneType, UnsetType))
    kind = get_origin(annotation) or annotation
    if issubclass(kind, Enum):
        return next(member for member in kind if member is not value)
    return {bool: not value, int: 7, float: 7.0, str: "7", tuple: ("7",), dict: {"7": "7"}}[kind]


def _edits(value):
    """Yield `(field, edited value)` for each field of each nested type within a value."""
    if isinstance(value, tuple):
        for index, item in enumerate(value):
            yield from ((field, (*value[:index], new, *value[index + 1 :])) for field, new in _edits(item))
    elif isinstance(value, dict):
        for key, item in value.items():
            yield from ((field, value | {key: new}) for field, new in _edits(item))
    elif is_dataclass(value):
        for field in fields(value):
            yield from _edits_of_field(value, field)


def _edits_of_field(owner, field):
    owner_type, name = type(owner), field.name
    old = getattr(owner, name)
    if holds_specs(owner_type, name):
        yield from ((inner, replace(owner, **{name: new})) for inner, new in _edits(old))
    elif owner_type not in SAMPLES:
        new = _EDITED.get((owner_type, name)) or _other_value(_annotations(owner_type)[name], old)
        yield field, replace(owner, **{name: new})


@cache
def nested_edits():
    """Return `(field, job, edited job)` for each edit."""
    return [(field, job, new) for job in JOBS for field, new in _edits(job)]


@cache
def nested_effects():
    """Return what editing a field can do in any of its places. Subclasses share the fields that they inherit."""
    found = defaultdict(set)
    for field, old, new in nested_edits():
        found[field] |= effects(old, new)
    return dict(found)
