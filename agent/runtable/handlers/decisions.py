"""The command with which a person answers a question (docs/design/tasks.md#approval). It is a handler of `apply.py`."""

from __future__ import annotations

from msgspec.structs import replace

from agent.runtable import commands as c
from agent.runtable.handlers.operator_commands import find
from agent.runtable.rows.audit import Audit, Override, because, with_override
from agent.runtable.rows.model import InstanceState
from agent.runtable.rows.question_rows import Answer
from agent.runtable.runs import approvals, lifecycle
from agent.runtable.table import Table
from agent.util.text import listed


def decide(table: Table, cmd: c.Decide) -> str:
    """Record the first decision about the question of an attempt, and wake its instance."""
    found = find(table, cmd.run_id, cmd.instance)
    if isinstance(found, str):
        return found
    run, instance = found
    now_ms = table.rows.time_ms
    by = cmd.by
    question = instance.open_question
    if question is None or instance.number != cmd.number:
        return "not_asking"
    answer = Answer(cmd.options, by.who, now_ms, cmd.why, cmd.params)
    if not approvals.keep(run, instance, replace(question, answer=answer)):
        return "questions_too_large"
    what = because(f"decide {cmd.instance} {listed(cmd.options)}", cmd.why)
    run.audit.append(Audit(now_ms, by.who, by.via, what, by.address))
    entry = Override(by, f"run {run.id} of {run.project}/{run.namespace}/{run.job}: {what}")  # it outlasts the run
    table.rows.overrides = with_override(table.rows.overrides, entry, now_ms)
    lifecycle.set_state(table, run, instance, InstanceState.SCHEDULED)
    return "ok"
