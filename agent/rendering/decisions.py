"""The file in which the task of a DAG finds the decision about its question (docs/design/tasks.md#approval)."""

from __future__ import annotations

import msgspec

from agent.runtable.rows.model import Instance, Reason
from agent.util.timestamps import timestamp
from prime._dag_contract import DECISION_FILE, TaskDecision


def decision_files(instance: Instance) -> dict[str, bytes]:
    """Return the file for `in/` by its name, or nothing if the instance has not asked."""
    asked = [attempt.number for attempt in instance.current if attempt.reason is Reason.APPROVAL]
    if instance.question is None or not asked:
        return {}
    decision: TaskDecision = {"attempt": asked[-1], "answer": None}
    if (answer := instance.question.answer) is not None:
        params = msgspec.json.decode(answer.params)
        at = timestamp(answer.at_ms)
        decision["answer"] = {"options": [*answer.options], "params": params, "by": answer.by, "at": at}
    return {DECISION_FILE: msgspec.json.encode(decision)}
