"""The use cases of approvals: list the open questions, and decide one."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from datetime import datetime
from typing import Any

import msgspec

from agent.errors import Refusal
from agent.jobspec.data_windows import DataDays
from agent.runtable import commands as c
from agent.runtable.rows.audit import BY_TASK
from agent.runtable.rows.catalog_rows import Role
from agent.runtable.rows.model import Instance, InstanceKind, Run
from agent.runtable.rows.question_rows import Question
from agent.runtable.runs.approvals import new_input
from agent.service.approvals.answers import checked_options, checked_params
from agent.service.auth.caller import Caller
from agent.service.context import Accepted, Context, not_found, one_line
from agent.service.data_days import DataDayFinder
from agent.service.queries import Queries
from agent.util.pacing import in_slices
from agent.util.text import listed
from agent.util.timestamps import moment


class ApprovalView(msgspec.Struct, frozen=True, kw_only=True):
    """A question that waits for a person.

    - `attempt`: the one that has asked. Send it with the decision, so that this cannot answer a later question.
    - `text`: plain text.
    - `multiple`: whether a decision can have several `options`. `defaults`: those that a form selects at first.
    - `params`: the fields of a form, each with `value`, `description` and `schema`. Only DAGs have some.
    - `by`: who may decide; empty = every operator. `may_decide`: whether the caller may.
    """

    run: str
    project: str
    namespace: str
    job: str
    scheduled_at: datetime
    instance: str
    attempt: int
    text: str
    options: list[str]
    multiple: bool
    defaults: list[str]
    params: dict[str, dict[str, Any]]
    by: list[str]
    may_decide: bool
    since: datetime
    until: datetime
    data: DataDays | None = None


class Approvals:
    """The use cases. They raise Refusal."""

    def __init__(self, context: Context, queries: Queries, days: DataDayFinder) -> None:
        self._context = context
        self._queries = queries
        self._days = days

    async def open(
        self, caller: Caller, limit: int, *, project: str | None, run_id: str | None
    ) -> tuple[list[ApprovalView], int]:
        """Return the oldest open questions that a caller may read, and the number of all. None = of any."""
        table = self._context.replica.table
        found = list[tuple[Run, Instance]]()
        asking_runs = [await self._queries.resolve(run_id, caller.rights)] if run_id else [*table.asking]
        async for one in in_slices(asking_runs):
            run = table.rows.runs.get(one)
            if run is not None and project in (None, run.project) and caller.rights.sees(run.project, run.namespace):
                found += ((run, instance) for instance in table.asking.get(one, {}).values())
        oldest = sorted(found, key=lambda each: (each[1].since_ms, each[0].id, each[1].plan.name))[:limit]
        data = await self._days.of_runs([run for run, _instance in oldest])
        views = [
            _view(caller, run, instance, question, data[run.id])
            async for run, instance in in_slices(oldest)
            if (question := instance.open_question) is not None
        ]
        return views, len(found)

    async def decide(
        self,
        run_id: str,
        name: str,
        caller: Caller,
        *,
        options: Sequence[str],
        params: Mapping[str, object],
        attempt: int | None,
    ) -> Accepted:
        """Answer the open question of an instance. attempt: the one whose question the caller has seen."""
        context = self._context
        await self._queries.catch_up("confirmation that the approval is pending")  # this agent may be behind (P6)
        run = await self._queries.run(run_id, caller.rights)
        if (instance := run.instance(name)) is None:
            raise not_found("unknown_instance", "instance", name, [one.plan.name for one in run.instances])
        if (question := instance.open_question) is None:
            raise Refusal("not_asking", f"{name} of run {run.id} {_why_closed(instance)}", 409)
        _require_decider(caller, run, question)
        if attempt not in (None, number := instance.number):
            text = f"the approval request for {name} is now from attempt {number}, not {attempt}; check it again"
            raise Refusal("not_asking", text, 409)
        answer = checked_options(question, options), await asyncio.to_thread(checked_params, question, params, options)
        by = caller.by(context.agent)
        why = one_line(caller.why)
        notes = self._of_new_input(run, instance)
        applied = await context.propose(c.Decide(context.now_ms(), run.id, name, number, *answer, by, why))
        return Accepted(applied.index, await self._queries.accepted(run.id), notes=notes)

    def _of_new_input(self, run: Run, instance: Instance) -> tuple[str, ...]:
        """Return a note if the step of an approval will not start, whatever the decision."""
        job = instance.plan.kind is InstanceKind.APPROVAL and new_input(self._context.replica.table, run, instance)
        text = f"the step will not start, because the data from {job} changed after approval was requested"
        return (f"{text}; see `prime problems` for the repair, which requests approval again",) if job else ()


def _may_decide(caller: Caller, run: Run, question: Question) -> bool:
    """Return whether a caller who may read a run may answer its question."""
    if caller.principal.startswith(BY_TASK):
        return False
    if not question.by:
        return caller.rights.allows(Role.OPERATOR, run.project, run.namespace)
    return caller.name in question.by or (question.any_issuer and caller.name.split(":", 1)[-1] in question.by)


def _require_decider(caller: Caller, run: Run, question: Question) -> None:
    if not question.by:
        caller.rights.require(Role.OPERATOR, run.project, run.namespace)
    if not _may_decide(caller, run, question):
        who = listed(question.by) or "a person"
        raise Refusal("not_allowed", f"only {who} may approve or reject this, and you are {caller.name}", 403)


def _why_closed(instance: Instance) -> str:
    if instance.question is not None and (answer := instance.question.answer) is not None:
        return f"was already decided: {listed(answer.options)}, by {answer.by}"
    return f"is not waiting for approval, but is {instance.state}; see `prime approval list` for pending requests"


def _view(caller: Caller, run: Run, instance: Instance, question: Question, data: DataDays | None) -> ApprovalView:
    return ApprovalView(
        run=run.id,
        project=run.project,
        namespace=run.namespace,
        job=run.job,
        scheduled_at=moment(run.scheduled_at_ms),
        instance=instance.plan.name,
        attempt=instance.number,
        text=question.text,
        options=[*question.options],
        multiple=question.multiple,
        defaults=[*question.defaults],
        params=msgspec.json.decode(question.params),
        by=[*question.by],
        may_decide=_may_decide(caller, run, question),
        since=moment(instance.since_ms),
        until=moment(min(filter(None, (instance.due_ms, run.end_due_ms)))),
        data=data,
    )
