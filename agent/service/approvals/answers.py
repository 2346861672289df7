"""Whether an answer fits its question."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from agent.errors import Refusal
from agent.jobspec.yaml_document import shorten
from agent.runtable.rows.question_rows import Question
from agent.util.text import listed


def checked_options(question: Question, options: Sequence[str]) -> tuple[str, ...]:
    """Return the chosen options, each once. Raises Refusal("invalid")."""
    chosen, offered = tuple(dict.fromkeys(options)), listed([*map(shorten, question.options)])
    wanted = f"{'at least ' if question.multiple else ''}one of {offered}"
    for option in chosen:
        if option not in question.options:
            raise Refusal("invalid", f"options: expected {wanted}, got {shorten(option)}", 422)
    if not chosen or (len(chosen) > 1 and not question.multiple):
        raise Refusal("invalid", f"options: expected {wanted}, got {len(chosen)}", 422)
    return chosen


def checked_params(question: Question, params: Mapping[str, object]) -> bytes:
    """Return the values of all params of a question as JSON. Raises Refusal("params_invalid")."""
    for name in params:
        raise Refusal("params_invalid", f"params: the question has no param {shorten(name)}", 422)
    return question.params
