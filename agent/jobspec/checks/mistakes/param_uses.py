"""The checks of params in templates: values that have no text form, and comparisons that mislead."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from agent.jobspec.check_names import Check, warning_of
from agent.jobspec.checks.mistakes.job_code import JobCode, Text, at_use
from agent.jobspec.errors import Problem
from agent.jobspec.files import params
from agent.jobspec.instances import TemplateKind
from agent.jobspec.jobspec import EVENT, JobSpec, ParamSpec, ParamType
from agent.jobspec.template import nodes
from agent.jobspec.template.known_values import Call, Use
from agent.jobspec.yaml_document import shorten
from agent.util.text import listed

_PRINTERS: Final = frozenset({"print", "printf", "println", "html", "js", "urlquery"})
_TESTS: Final = frozenset({"and", "or", "not"})
_EQUALITIES: Final = frozenset({"eq", "ne"})


def misprinted_params(code: JobCode) -> Iterator[Problem]:
    """Yield an error for each list, map or omitted param that a template prints."""
    job = code.job
    texts = code.templates if job.params else ()
    for text in (text for text in texts if text.kind in (TemplateKind.CONFIG, TemplateKind.ENV)):
        for use in code.uses(text):
            for problem in (*_printed_collections(job, text, use), *_printed_nils(job, text, use)):
                yield at_use(problem, use)


def _printed(use: Use) -> Iterator[tuple[str, nodes.Operand]]:
    """Yield each operand that becomes text as it is, after the function that converts it, or "" for the action."""
    if use.prints:
        yield "", use.pipeline
    for call in use.calls():
        if call.function in (*_PRINTERS, "shellQuote", "sqlQuote"):
            yield from ((call.function, argument) for argument in call.arguments)


def _printed_collections(job: JobSpec, text: Text, use: Use) -> Iterator[Problem]:
    for function, operand in _printed(use):
        name = _param_name(job, use, operand)
        if not name or function not in ("", *_PRINTERS):
            continue
        value = _as_argument(operand)
        if job.params[name].multiple:
            message = f"the {name} param is a list, which has no plain text form such as a script or query expects"
            yield Problem("", 1, 1, text.key, message, hint=_list_advice(text, value))
        elif _holds_collection(job, name):
            message = f"the {name} param is a JSON list or object, which a template does not print as JSON"
            hint = f"write {{{{ toJson {value} }}}}, or print one of its fields"
            yield Problem("", 1, 1, text.key, message, hint=hint)


def _holds_collection(job: JobSpec, name: str) -> bool:
    if name == EVENT and job.trigger and job.trigger.files:
        return True
    return job.params[name].type is ParamType.JSON and (job.params[name].default or "").startswith(("[", "{"))


def _list_advice(text: Text, value: str) -> str:
    if text.kind is TemplateKind.CONFIG and (text.name == "QUERY" or text.name.lower().endswith(".sql")):
        return f"write {{{{ sqlQuote {value} }}}} for a list of SQL values, without quotes around it"
    if text.kind is TemplateKind.CONFIG and (text.name in ("SCRIPT", "COMMAND", "ARGS") or text.name.endswith(".sh")):
        return f"write {{{{ shellQuote {value} }}}} for one word per value, without quotes around it"
    return f'write {{{{ join " " {value} }}}} to separate the values with spaces, or {{{{ toJson {value} }}}}'


def _printed_nils(job: JobSpec, text: Text, use: Use) -> Iterator[Problem]:
    """Yield the optional params that every run prints. Any condition may be what guards one, so it counts as such."""
    if text.is_conditional or use.is_conditional or any(call.function in _TESTS for call in use.calls()):
        return
    for function, operand in _printed(use):
        name = _param_name(job, use, operand)
        becomes_empty = text.kind is TemplateKind.ENV and not function
        if name and _may_be_nil(job.params[name]) and not becomes_empty:
            message = f"the {name} param is optional, so {{{{ {use.pipeline} }}}} has no value when a run omits it"
            yield Problem("", 1, 1, text.key, message, hint=_nil_advice(name, job.params[name]))


def _nil_advice(name: str, param: ParamSpec) -> str:
    value = f'index .params "{name}"'
    if param.type in (ParamType.INTEGER, ParamType.NUMBER, ParamType.BOOLEAN, ParamType.JSON):  # `with` skips 0
        guard = f"{{{{ if ne ({value}) nil }}}}...{{{{ end }}}}"
    else:
        guard = f"{{{{ with {value} }}}}...{{{{ end }}}}, where . is the value"
    return f"give the param a default, or put the text that needs it inside {guard}"


def misleading_comparisons(code: JobCode) -> Iterator[Problem]:
    """Yield a warning for each comparison of a param that does not test what it appears to."""
    job = code.job
    for text in code.templates if job.params else ():
        tested = {name for use in code.uses(text) for name in _tested_params(job, use)}
        for use in code.uses(text):
            for call in use.calls():
                if call.function in _EQUALITIES:
                    yield from (at_use(problem, use) for problem in _equality_problems(job, text, use, call, tested))


def _tested_params(job: JobSpec, use: Use) -> Iterator[str]:
    """Yield the params whose absence a pipeline handles: by a comparison with nil, or by testing their truth."""
    operands: list[nodes.Operand] = [] if use.prints or use.pipeline.declares else [use.pipeline]
    for call in use.calls():
        if call.function in _TESTS or any(isinstance(argument, nodes.Nil) for argument in call.arguments):
            operands += call.arguments
    return (_param_name(job, use, operand) for operand in operands)


def _equality_problems(job: JobSpec, text: Text, use: Use, call: Call, tested: set[str]) -> Iterator[Problem]:
    first = call.arguments[:1]
    pairs = [pair for left in first for right in call.arguments[1:] for pair in ((left, right), (right, left))]
    for operand, other in pairs:
        name = _param_name(job, use, operand)
        if not name or job.params[name].multiple:
            continue
        param = job.params[name]
        if isinstance(other, nodes.String) and not other.value and _may_be_nil(param):
            if name not in tested:
                message = f'the {name} param is nil when a run omits it, and nil is not equal to ""'
                hint = f"to test whether it is set, write `{call.function} {_as_argument(operand)} nil`"
                yield warning_of(Check.COMPARISON, text.key, message, hint)
        elif _is_outside_choices(param, other):
            choices = param.choices or ()
            message = f"the {name} param is never {other}, because its choices are {listed([*map(shorten, choices)])}"
            yield warning_of(Check.COMPARISON, text.key, message, "compare it with one of those")


def _is_outside_choices(param: ParamSpec, operand: nodes.Operand) -> bool:
    if not param.choices:
        return False
    texts = (*param.choices, param.default, param.template_default)
    values = [params.read(param.type, text) for text in texts if isinstance(text, str)]
    if isinstance(operand, nodes.NumberLiteral) and param.type is ParamType.INTEGER:
        return operand.value.integer not in values
    return isinstance(operand, nodes.String) and param.type is ParamType.STRING and operand.value not in values


def _param_name(job: JobSpec, use: Use, operand: nodes.Operand) -> str:
    """Return the declared param that an operand is, or ""."""
    path = use.path(operand) or ()
    return path[1] if len(path) == 2 and path[0] == "params" and path[1] in job.params else ""


def _may_be_nil(param: ParamSpec) -> bool:
    has_default = param.default is not None or isinstance(param.template_default, str)
    return param.required is False and not has_default


def _as_argument(operand: nodes.Operand) -> str:
    return f"({operand})" if isinstance(operand, nodes.Pipeline) and " " in str(operand) else str(operand)
