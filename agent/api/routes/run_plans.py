"""The route that tells what a retry, clear, cancel or mark of a run would do."""

from __future__ import annotations

from typing import Annotated, Final, Literal

import msgspec
from aiohttp import web

from agent.api.schemas import schema as s
from agent.api.server.auth import caller
from agent.api.server.routing import Routes, Within, context_of
from agent.service.actions.run_actions import RunActions
from agent.service.context import Accepted

ROUTES: Final = Routes()


class RunPlanBody(s.Request, frozen=True):
    """An action on a run, with the fields of its own request.

    - `instances`, `downstream`: as in `ClearBody`.
    - `only_failed`: as in `RetryBody`.
    - `instance`, `state`: as in `MarkBody`.
    - `teardown`: as in `CancelBody`.
    """

    action: Literal["retry", "clear", "cancel", "mark"]
    instances: list[str] = msgspec.field(default_factory=list)
    downstream: bool = False
    only_failed: bool = True
    instance: Annotated[str, msgspec.Meta(min_length=1)] | None = None
    state: Literal["success", "failed"] = "success"
    teardown: bool = False


class StoppedView(s.View, frozen=True):
    """A running instance that would be stopped."""

    instance: str
    agent: str


class RunPlanAnswer(s.View, frozen=True):
    """What an action would do now. Nothing was changed.

    - `refused`: why it is not possible, null if it is.
    - `runs`: instances that would run again.
    - `keeps`: ended instances that would stay as they are.
    - `stops`: running instances that would be stopped.
    - `ends`: unfinished instances that would end without running, with their final states.
    - `later_runs`: runs of later ticks that would run again too, because they depend on their past.
    - `dependents`: jobs whose runs wait for this run now.
    - `needs_older`: a later tick or file has a run, so a retry or clear repeats a task only with `older`.
    """

    refused: str | None
    runs: list[str]
    keeps: list[str]
    stops: list[StoppedView]
    ends: dict[str, str]
    later_runs: list[str]
    dependents: list[str]
    needs_older: bool


@ROUTES.preview("/api/v1/runs/{run}/plans", "planRunAction", Within.RUN, refusals=(409,))
async def _plan(request: web.Request, sent: RunPlanBody) -> RunPlanAnswer:
    """Preview retrying, clearing, cancelling or marking a run."""
    run_id = request.match_info["run"]
    who = caller(request)

    async def act(actions: RunActions) -> Accepted:
        if sent.action == "retry":
            return await actions.retry(run_id, who, only_failed=sent.only_failed, older=True)
        if sent.action == "clear":
            return await actions.clear(run_id, who, instances=sent.instances, downstream=sent.downstream, older=True)
        if sent.action == "cancel":
            return await actions.cancel(run_id, who, teardown=sent.teardown)
        return await actions.mark(run_id, sent.instance, sent.state, who.stating("a plan"))

    plans = context_of(request).service.run_plans
    plan = await plans.plan(run_id, act)
    return RunPlanAnswer(
        refused=plan.refused or None,
        runs=list(plan.runs),
        keeps=list(plan.keeps),
        stops=[StoppedView(instance=name, agent=agent) for name, agent in plan.stops],
        ends=dict(plan.ends),
        later_runs=list(plan.later),
        dependents=list(plan.dependents),
        needs_older=await plans.needs_older(run_id, plan),
    )
