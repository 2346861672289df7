"""A webhook's own body: a JSON value whose texts are templates.

Each text is rendered by itself, and the result is then encoded as JSON. So no inserted value can change the structure.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from typing import Any, Final

from agent.jobspec.template import Budget, TemplateError, evaluate, parse
from agent.jobspec.template.errors import ValueRefused
from agent.jobspec.template.quoting import to_json
from agent.jobspec.template.values import from_context
from agent.jobspec.template_lookups import SECRET_ROOTS

BYTES_MAX: Final = 256 * 1024  # of a rendered body (P12)
_TIME: Final = "2026-01-02T00:00:00Z"
_TEXTS: Final = (
    *("id", "event", "at", "project", "namespace", "job", "run", "scheduled_at", "state", "reason", "instance"),
    *("message", "severity", "team", "failed_instance", "url", "error", "exception", "upstream", "summary", "text"),
    *("run_name", "event_file", "event_key"),
)
ABSENT: Final[Mapping[str, object]] = {
    **dict.fromkeys(_TEXTS, ""),
    **dict.fromkeys(("attempt", "exit_code", "item", "data", "batch", "missed", "problem")),
    "tables": (),
    "table_count": 0,
}
"""The fields of `.event`, each with its value in an event that lacks it. Functions of texts would fail on a null."""
OBJECTS: Final[Mapping[str, Mapping[str, object]]] = {
    "data": dict.fromkeys(("label", "from", "to"), _TIME[:10]),
    "batch": {**dict.fromkeys(("label", "from", "to"), _TIME[:10]), "ticks": 2},
    "missed": {"from": _TIME, "to": _TIME, "count": 1, "replay": ""},
    "problem": {
        **dict.fromkeys(("key", "kind", "why", "command"), ""),
        **dict.fromkeys(("ticks", "job_count", "blocked_count"), 1),
        **dict.fromkeys(("blocked", "advice"), ()),
        "jobs": ("p/j",),
    },
}
"""Examples of the fields that are objects, for the trial of an apply."""
# The object that each of these events has.
_OWN_OBJECT: Final = {"problem": "problem", "doubtful": "problem", "stale": "problem", "missed": "missed"}


class BodyError(Exception):
    """A body cannot be rendered. The message contains no secret. lacks_secret: it reads one that does not exist."""

    def __init__(self, message: str, *, lacks_secret: bool = False) -> None:
        super().__init__(message)
        self.lacks_secret = lacks_secret


def lacks_secret(error: Exception, text: str) -> bool:
    """Return whether a template has failed at a secret that does not exist."""
    return isinstance(error, TemplateError) and any(f".{root}.{error.key}" in text for root in SECRET_ROOTS)


def rendered(body: object, context: Mapping[str, object], event: Mapping[str, object], budget: Budget) -> bytes:
    """Return the body for an event as JSON. Raises BodyError.

    Args:
        context: the values that are the same for all events of a job.
        event: the fields of the event. Those that it lacks may be absent or None.
    """
    present = {name: value for name, value in event.items() if value is not None}
    value = _filled(body, {**context, "event": {**ABSENT, **present}}, "body", budget)
    data = json.dumps(value, ensure_ascii=False).encode(errors="replace")
    if len(data) > BYTES_MAX:
        raise BodyError(f"the body has {len(data)} bytes, and the limit is {BYTES_MAX}; shorten strings with `trunc`")
    return data


def trial_events(on: str) -> Iterator[dict[str, object]]:
    """Yield an event of a kind with as few objects as it can have, and one with all."""
    always = {"event": on, "at": _TIME, "scheduled_at": _TIME}
    yield always | {name: example for name, example in OBJECTS.items() if name == _OWN_OBJECT.get(on)}
    yield always | dict(OBJECTS)


def _filled(value: object, context: Mapping[str, object], path: str, budget: Budget) -> object:
    if isinstance(value, dict):
        return {key: _filled(inner, context, f"{path}.{key}", budget) for key, inner in value.items()}
    if isinstance(value, list):
        return [_filled(inner, context, f"{path}[{at}]", budget) for at, inner in enumerate(value)]
    if isinstance(value, str) and "{{" in value:
        return _evaluated(value, context, path, budget)
    return value


def _evaluated(text: str, context: Mapping[str, object], path: str, budget: Budget) -> Any:
    """Return the value of a template. If the template is a single action, a number or a list keeps its type."""
    try:
        parse(text, path, budget)
    except TemplateError as error:
        raise BodyError(f"{path} is not a valid template: {error.message}{error.hint}") from None
    try:
        value = from_context(evaluate(text, context, name=path, budget=budget))
        return value if isinstance(value, str) else json.loads(to_json(budget.spend, value))
    except (TemplateError, ValueRefused) as error:
        message = f"{path} cannot be rendered: {_cause(error.key, text, budget)}"
        raise BodyError(message, lacks_secret=lacks_secret(error, text)) from None


def _cause(key: str | None, text: str, budget: Budget) -> str:
    """Return why a text has failed. The error's own message, or a key that is not in the text, could show a secret."""
    if budget.used_up:
        return "the webhooks' templates take too many steps"
    if key is None or key not in text:
        return "a value has the wrong type; use `with` around fields that can be null"
    return f"{key} is unknown or failed; use `with` around fields that can be null"
