"""The evaluation of `when`, which decides whether a step or a hook runs."""

from __future__ import annotations

from collections.abc import Mapping
from datetime import datetime
from typing import Final

from agent.jobspec.bundle import Bundle, Precedence, spec_of
from agent.jobspec.errors import Code, Problem, SpecError
from agent.jobspec.instances import condition_of
from agent.jobspec.jobspec import ParamType
from agent.jobspec.render.compile import ITEM, spec_file, spec_path
from agent.jobspec.render.open_context import open_context
from agent.jobspec.render.template_context import params_context, reads_params
from agent.jobspec.template import Budget, TemplateError, evaluate, parse
from agent.jobspec.template.dialects import CONDITION, Absent
from agent.jobspec.template.errors import STRING_AS_TRUTH
from agent.jobspec.template.reads import paths_read
from agent.jobspec.template_lookups import SECRET_ROOTS, TaskOutputs, Tasks
from agent.jobspec.yaml_document import nearest, shorten

_TEXTS: Final = (ParamType.STRING, ParamType.DATE, ParamType.DATETIME)
_WORDS: Final = {"true": True, "false": False}
_UNREADABLE: Final = {
    **dict.fromkeys(SECRET_ROOTS, ("cannot read secrets", "test the secret in a step that returns true or false")),
    ITEM: ("cannot read .item, because it is evaluated once for all items", "filter the `for_each` list instead"),
}
_INSTEAD_OF_STRING: Final = 'declare the param with `type: boolean`, or compare the string, as in `eq VALUE "yes"`'
_IS_SET: Final = "to test whether an optional param is set, write `ne .params.NAME nil`"
_ANY_DAY: Final = "2000-01-01"


class _Invalid(Exception):
    """A condition is neither true nor false."""

    def __init__(self, message: str, hint: str = "", code: Code = Code.OTHER) -> None:
        super().__init__(message)
        self.hint = hint
        self.code = code


def is_met(
    bundle: Bundle,
    name: str,
    *,
    scheduled_at: datetime,
    started_at: datetime,
    outputs: Mapping[str, TaskOutputs] | None = None,
    budget: Budget | None = None,
    precedence: Precedence | None = None,
) -> bool | None:
    """Evaluate the condition of a step or a hook. The arguments are those of `open_context`.

    Returns:
        None if the result depends on outputs or params that exist only in a run.

    Raises:
        SpecError: the condition cannot be evaluated, or its result is neither true nor false.
    """
    spec = spec_of(bundle.job, name)
    text = condition_of(spec)
    key = f"{spec_path(bundle.job, spec)}.when"
    context, tasks = open_context(bundle, name, scheduled_at, started_at, outputs, precedence)
    tasks.skipped_outputs = Absent()
    context = {root: value for root, value in context.items() if root not in SECRET_ROOTS}
    context["params"] = _params(bundle)
    try:
        _check_names(bundle, text, key, tasks)
        if outputs is not None:
            _check_required_params(bundle, text)
        result = _result(bundle, text, key, context, tasks, budget)
        if outputs is None:
            _check_with_texts_set(bundle, text, key, context, budget)
    except _Invalid as error:
        problem = Problem(spec_file(bundle.job), 1, 1, key, str(error), code=error.code, hint=error.hint)
        raise SpecError([problem]) from error
    return result


def _params(bundle: Bundle) -> dict[str, object]:
    """Return all declared params. An omitted one is nil.

    Before a run, a required string is "", so that its use as a truth value is already found when the job is applied.
    """
    declared = bundle.job.params
    strings = (name for name in bundle.open_params if declared[name].type in _TEXTS and not declared[name].multiple)
    return {**dict.fromkeys(declared), **dict.fromkeys(strings, ""), **params_context(bundle)}


def _check_names(bundle: Bundle, text: str, key: str, tasks: Tasks) -> None:
    """Check the syntax and the names in a condition, including the parts that `and` and `or` would not reach."""
    try:
        parse(text, key)
    except TemplateError as error:
        raise _Invalid(f"{error}{error.hint}") from error
    for root, *fields in sorted(paths_read(text)):
        if root in _UNREADABLE and f".{root}" in text:  # a string such as "item" is a path too
            raise _Invalid(*_UNREADABLE[root])
        if root == "params" and fields and fields[0] not in bundle.job.params:
            raise _Invalid(f"the job has no param {fields[0]!r}{nearest(fields[0], bundle.job.params)}")
        if root == "tasks" and fields and fields[0] not in tasks:
            raise _Invalid(f"cannot read .tasks.{fields[0]}{tasks.why(fields[0])}")


def _check_required_params(bundle: Bundle, text: str) -> None:
    """Check that a run has the params that its condition needs. A scheduled run only has their defaults."""
    if reads_params(paths_read(text), bundle.open_params):
        raise _Invalid("reads a required param that this run did not set", "give the param a default")


def _result(
    bundle: Bundle, text: str, key: str, context: Mapping[str, object], tasks: Tasks, budget: Budget | None
) -> bool | None:
    lacks_params = reads_params(paths_read(text), bundle.open_params)
    try:
        value = evaluate(text, context, name=key, budget=budget, dialect=CONDITION)
    except TemplateError as error:
        if tasks.reads.guessed and tasks.reads.instance is None:
            return None
        if error.message.endswith(STRING_AS_TRUTH):
            raise _Invalid(str(error), _INSTEAD_OF_STRING) from error
        if lacks_params:
            return None
        raise _Invalid(f"{error}{error.hint}{tasks.why(error.key)}", code=tasks.code(error.key)) from error
    if tasks.reads.guessed or lacks_params:
        return None
    if value is None and _reads_optional_param(bundle, text):
        return False
    return bool(value) if _is_file_or_list(bundle, value) else _as_boolean(value)


def _check_with_texts_set(
    bundle: Bundle, text: str, key: str, context: Mapping[str, object], budget: Budget | None
) -> None:
    """Reject a condition that works only as long as its text params are omitted. No run could ever set them."""
    declared = bundle.job.params
    given = params_context(bundle)
    texts = [name for name, param in declared.items() if param.type in _TEXTS and not param.multiple]
    samples = {name: "true" if declared[name].type is ParamType.STRING else _ANY_DAY for name in {*texts} - {*given}}
    if not reads_params(paths_read(text), {*samples}):
        return
    try:
        with_samples = {**context, "params": _params(bundle) | samples}
        value = evaluate(text, with_samples, name=key, budget=budget, dialect=CONDITION)
    except TemplateError as error:
        if error.message.endswith(STRING_AS_TRUTH):
            raise _Invalid(str(error), f"{_IS_SET}; otherwise {_INSTEAD_OF_STRING}") from error
    else:
        if value == _ANY_DAY:
            raise _Invalid("a date or time cannot be used as true or false", _IS_SET)


def _is_file_or_list(bundle: Bundle, value: object) -> bool:
    """Return whether a value is that of a file or list param, which is true unless it is empty."""
    names = (name for name, param in bundle.job.params.items() if param.multiple or param.type is ParamType.FILE)
    return isinstance(value, dict | list) and value in map(params_context(bundle).get, names)


def _reads_optional_param(bundle: Bundle, text: str) -> bool:
    """Return whether a condition reads an omitted param. A nil from anywhere else is probably a mistake."""
    return reads_params(paths_read(text), bundle.job.params.keys() - params_context(bundle).keys())


def _as_boolean(value: object) -> bool:
    if isinstance(value, bool | Absent):
        return bool(value)
    if isinstance(value, str) and value in _WORDS:
        return _WORDS[value]
    found = "no value" if value is None else shorten(value if isinstance(value, str) else str(value))
    raise _Invalid(f"expected true or false, got {found}", "use a boolean, or a comparison such as `eq` or `gt`")
