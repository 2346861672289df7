"""Whether an answer fits its question."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

import msgspec

from agent.errors import Refusal
from agent.jobspec.task_outputs import value_problem
from agent.jobspec.yaml_document import nearest, shorten
from agent.runtable.rows.question_rows import Question
from agent.service.approvals.param_schemas import check, schema_of, typed
from agent.util.text import listed
from prime._contract import REJECT
from prime._dag_contract import FORM_BYTES_MAX, FormParam


def checked_options(question: Question, options: Sequence[str]) -> tuple[str, ...]:
    """Return the chosen options, each once. Raises Refusal("invalid")."""
    chosen = tuple(dict.fromkeys(options))
    offered = listed([*map(shorten, question.options)])
    wanted = f"{'at least ' if question.multiple else ''}one of {offered}"
    for option in chosen:
        if option not in question.options:
            raise Refusal("invalid", f"options: expected {wanted}, got {shorten(option)}", 422)
    if not chosen or (len(chosen) > 1 and not question.multiple):
        raise Refusal("invalid", f"options: expected {wanted}, got {len(chosen)}", 422)
    return chosen


def checked_params(question: Question, params: Mapping[str, object], options: Sequence[str] = ()) -> bytes:
    """Return the values of all params of a question as JSON. Raises Refusal("params_invalid")."""
    try:
        return _filled(msgspec.json.decode(question.params), params)
    except ValueError as error:
        if not params and {*options} == {REJECT}:  # a rejection needs no required field. Airflow takes all or none
            return b"{}"
        raise Refusal("params_invalid", str(error), 422) from None


def _filled(form: Mapping[str, FormParam], given: Mapping[str, object]) -> bytes:
    """Return the given values in their types, with the defaults of the others. Raises ValueError."""
    for name in given:
        if name not in form:
            raise ValueError(f"params: the approval request has no param {shorten(name)}{nearest(name, form)}")
    values = {name: given.get(name, param["value"]) for name, param in form.items()}
    _encoded(values)  # the limits come first, because they bound the time of the checks
    for name, param in form.items():
        schema = schema_of(param["schema"])
        if name in given:
            values[name] = typed(given[name], schema, param["value"])
        check(values[name], schema, f"params.{name}" if name in given else f"params.{name} needs a value; its default")
    return _encoded(values)


def _encoded(values: dict[str, object]) -> bytes:
    if (problem := value_problem(values)) is not None:
        raise ValueError(f"params: a value {problem}")
    if len(data := msgspec.json.encode(values)) > FORM_BYTES_MAX:
        raise ValueError(f"params: expected at most {FORM_BYTES_MAX} bytes of JSON, got {len(data)}")
    return data
