"""Finds an attempt's output: on this agent's disk, on another agent or in the archive. Otherwise it says why not."""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack
from dataclasses import dataclass
from typing import Final

from agent.api.context import ApiContext
from agent.api.remote_logs import OutputSelection, Part
from agent.api.routes.cluster import silent_ms
from agent.api.server.auth import known_caller
from agent.cluster.log_hand_over import heirs
from agent.errors import Refusal
from agent.runtable.rows.agent_rows import Agent
from agent.runtable.rows.model import Attempt, Reason, Run
from agent.store.errors import ArchiveAway, ArchiveDamaged, LogsError
from agent.store.log_tombstones import LogTombstones
from agent.util.timestamps import moment
from executors.log_segments import Segments

NOT_THERE: Final = frozenset({"output_lost", "output_removed", "output_away", "unreachable"})
"""Error codes of the agent with the attempt after which the archive is tried."""


@dataclass(frozen=True, slots=True)
class Source:
    """Where to read an output: from a directory on this agent, or from another agent.

    Args:
        directory: the directory with its segments, None if it is on another agent.
        agent: the other agent.
        first: the first part, which the other agent has already sent.
        whole: whether the output in the directory is complete.
    """

    directory: Segments | None = None
    agent: Agent | None = None
    first: Part | None = None
    whole: bool = False


async def missing(removals: LogTombstones, agent_id: str, run_id: str, instance: str, number: int) -> Refusal:
    """Return the refusal for a closed attempt of this agent without output on its disk. Raises LogsError."""
    removed = await asyncio.to_thread(removals.find, run_id, instance, number)
    if removed is None:
        text = (
            f"the output is lost: agent {agent_id}, which ran the attempt, no longer has it, and retention did not "
            "delete it"
        )
        return Refusal("output_lost", text, 410)
    at = moment(removed.at_ms)
    text = f"retention deleted the output from agent {agent_id} on {at:%Y-%m-%d at %H:%M:%S} UTC: {removed.reason}"
    return Refusal("output_removed", text, 410)


async def find(
    context: ApiContext, run: Run, name: str, number: int, selection: OutputSelection, stack: AsyncExitStack
) -> Source:
    """Find the output of an existing attempt. stack: keeps the output in its place until it is closed.

    Raises Refusal: "unknown_attempt", "never_captured" (404), "output_removed", "output_lost" (410), "output_away"
    (409), "unreachable", "archive_unreachable" (503), "archive_damaged" (500).
    """
    attempt = context.service.queries.find_attempt(run, name, number)[1]
    assert attempt is not None
    try:
        here = await stack.enter_async_context(context.logs.opened((run.id, name, number)))
    except LogsError as error:
        raise Refusal("logs", str(error), 500) from error
    if here is not None:
        return Source(here)  # after a recovery, older output has the name of another agent
    if attempt.open and attempt.agent == context.agent_id:
        return Source(context.logs.directory(run.id, name, number))
    try:
        return await _of_agent_or_heir(context, run, name, attempt, selection)
    except Refusal as refusal:
        if refusal.code not in NOT_THERE or attempt.open:
            raise
        cause = refusal
    caller = known_caller()
    reader = caller.principal if caller is not None else ""
    try:
        archived = await stack.enter_async_context(context.archived_logs.opened((run.id, name, number), reader))
    except ArchiveAway as error:
        text = f"{cause.message}. It may be archived, but the archive is not available: {error}"
        raise Refusal("archive_unreachable", text, 503, retry_after_s=5) from error
    except ArchiveDamaged as error:
        raise Refusal("archive_damaged", f"{cause.message}. {error}", 500) from error
    except LogsError as error:
        raise Refusal("logs", str(error), 500) from error
    if archived is not None:
        return Source(archived, whole=True)
    raise _unavailable(context, attempt, cause) from None


async def _of_agent_or_heir(
    context: ApiContext, run: Run, name: str, attempt: Attempt, selection: OutputSelection
) -> Source:
    """Find the output on the attempt's agent, or where an ephemeral one has handed it over. Raises Refusal."""
    rows = context.service.context.replica.table.rows
    try:
        return await _of_agent(context, run, name, attempt, selection)
    except Refusal as refusal:
        ran_it = rows.agents.get(attempt.agent) or rows.removed.get(attempt.agent)
        if refusal.code not in NOT_THERE or attempt.open or (ran_it is not None and not ran_it.ephemeral):
            raise
        refusals = [refusal]
    for heir in heirs(rows.agents.values(), run.id):
        try:
            return Source(agent=heir, first=await _first_part(context, heir, selection))
        except Refusal as refusal:
            if refusal.code not in NOT_THERE:
                raise
            if refusal.code == "output_removed":
                refusals.insert(0, refusal)
            elif refusal.code != "output_lost":
                text = f"agent {attempt.agent} may have handed the output over to {heir.id}, which is not responding"
                refusals.append(Refusal(refusal.code, text, refusal.status, retry_after_s=refusal.retry_after_s))
    raise next((refusal for refusal in refusals if refusal.code != "output_lost"), refusals[0])


async def _first_part(context: ApiContext, heir: Agent, selection: OutputSelection) -> Part:
    if heir.id != context.agent_id:
        return await context.remote_logs.part(heir, selection)
    try:
        raise await missing(context.removals, heir.id, selection.run, selection.instance, selection.attempt)
    except LogsError as error:
        raise Refusal("logs", str(error), 500) from error


async def _of_agent(context: ApiContext, run: Run, name: str, attempt: Attempt, selection: OutputSelection) -> Source:
    """Find the output on the agent that ran the attempt. Raises Refusal if it cannot be read there."""
    if attempt.agent == context.agent_id:
        try:
            raise await missing(context.removals, context.agent_id, run.id, name, attempt.number)
        except LogsError as error:
            raise Refusal("logs", str(error), 500) from error
    row = context.service.context.replica.table.rows.agents.get(attempt.agent)
    if row is None:
        text = f"the output was lost with agent {attempt.agent}, which has left the cluster"
        raise Refusal("output_lost", text, 410)
    if not attempt.open and context.archived_logs.configured and row.id in await silent_ms(context):
        text = f"the output is on agent {row.id}, which is not responding"  # the archive is tried at once instead
        raise Refusal("unreachable", text, 503, retry_after_s=1)
    return Source(agent=row, first=await context.remote_logs.part(row, selection))


def _unavailable(context: ApiContext, attempt: Attempt, refusal: Refusal) -> Refusal:
    """Return the refusal if the archive does not have the output either."""
    was_lost = attempt.reason in {Reason.AGENT_LOST, Reason.FENCED}  # it may have started without a report
    if refusal.code == "output_lost" and attempt.started_at_ms is None and not was_lost:
        text = f"there is no output: attempt {attempt.number} never started ({attempt.message or 'no reason'})"
        return Refusal("never_captured", text, 404)
    remark = (
        "it is not in the log archive"
        if context.archived_logs.configured
        else "this agent has no archive (--log-archive)"
    )
    return Refusal(refusal.code, f"{refusal.message}; {remark}", refusal.status, retry_after_s=refusal.retry_after_s)
