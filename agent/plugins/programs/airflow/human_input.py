"""Airflow's requests for human input as prime's questions, and decisions as its events (docs/design/tasks.md)."""

from __future__ import annotations

import json
import os
from collections.abc import Mapping
from typing import Any, Final

from prime._dag_contract import DECISION_FILE, TaskDecision, TaskQuestion, check_question, default_choice

from ..reporting import Failure, job_folder, warn
from . import record
from .runs import now

TRIGGER: Final = "airflow.providers.standard.triggers.hitl.HITLTrigger"  # with which Airflow 3.2 waits
Message = Mapping[str, Any]


def question_of(request: Message, secrets: Mapping[str, str]) -> TaskQuestion:
    """Return the question of a `CreateHITLDetailPayload`, without a time-out. Raises Failure."""
    parts = (part.strip("\n").rstrip() for part in (request["subject"], request["body"] or ""))
    question: TaskQuestion = {
        "text": record.masked("\n\n".join(filter(None, parts)), secrets),
        "options": request["options"],
        "multiple": bool(request["multiple"]),
        "defaults": request["defaults"] or [],
        "params": {name: _param(one) for name, one in (request["params"] or {}).items()},
        "by": [user["name"] for user in request["assigned_users"] or ()],
        "within_s": None,
    }
    record.refuse_secrets("an option, a param or a user of the question", question, secrets)  # a mask would be data
    try:
        check_question(question)
    except ValueError as error:
        raise Failure(f"the question cannot be asked: {error}") from error
    return question


def _param(sent: Any) -> Any:
    """Return a field of the form. Older providers send only its value."""
    if not (isinstance(sent, dict) and {"value", "schema"} <= sent.keys()):
        sent = {"value": sent}
    return {"value": sent["value"], "description": sent.get("description"), "schema": sent.get("schema") or {}}


def trigger_timeout_s(arguments: Message) -> float | None:
    """Return the time that TRIGGER has left. arguments: in Airflow's encoding."""
    until = arguments.get("timeout_datetime")
    return None if until is None else float(until["__data__"]["timestamp"]) - now().timestamp()


def to_remember(question: TaskQuestion, request: Message) -> dict[str, Any]:
    """Return what the attempt after the wait must know of a question."""
    return {
        "attempt": int(os.environ.get("PRIME_ATTEMPT", "0")),
        "expires": question["within_s"] is not None,
        "defaults": None if request["defaults"] is None else (request["defaults"], default_choice(question)[1]),
        "users": request["assigned_users"] or [],
    }


def event_for(asked: Message) -> dict[str, Any] | None:
    """Return the event with which a task resumes. None = it must ask again. asked: from `to_remember`.

    If the attempt that asked was lost, nobody has seen its question, and the file is about an earlier one.
    """
    file = job_folder("in") / DECISION_FILE
    decision: TaskDecision | None = json.loads(file.read_bytes()) if file.exists() else None
    if decision is None or decision["attempt"] != asked["attempt"]:
        return None
    if (answer := decision["answer"]) is not None:
        by = answer["by"]
        assigned = (user for user in asked["users"] if user["name"] in (by, by.split(":", 1)[-1]))
        return _event(answer["options"], answer["params"], next(assigned, {"id": by, "name": by}), answer["at"])
    if not asked["expires"]:
        return None
    if asked["defaults"] is None:
        return {"error": "nobody has decided in time, and the task has no defaults", "error_type": "timeout"}
    options, params = asked["defaults"]
    return _event(options, params, None, now().isoformat())


def event_without_agent(question: TaskQuestion) -> dict[str, Any]:
    """Return the event with which a task of `prime job exec` resumes."""
    options, params = default_choice(question)
    warn(f"{question['text']}\n`prime job exec` does not prompt, so it chooses {', '.join(options)}")
    return _event(options, params, {"id": "exec", "name": "exec"}, now().isoformat())


def _event(options: list[str], params: Message, user: Message | None, at: str) -> dict[str, Any]:
    return {
        "chosen_options": options,
        "params_input": params,
        "responded_at": at,
        "responded_by_user": user,
        "timedout": user is None,
    }
