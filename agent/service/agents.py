"""Operators' use cases for the agents of the cluster and its limits."""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Mapping

from msgspec.structs import replace

from agent.cluster.former_agents import why_not_stopped
from agent.config.election_time import shortest_lease_s
from agent.errors import Refusal
from agent.runtable import commands as c
from agent.runtable.rows.agent_rows import Agent, LeaseTerms
from agent.runtable.rows.kept_rows import KeptFolder
from agent.runtable.rows.model import Limits
from agent.service.auth.caller import Caller
from agent.service.context import Accepted, Context, not_found, one_line


class Agents:
    """The use cases for agents, leases and limits."""

    def __init__(self, context: Context) -> None:
        self._context = context

    def agent(self, agent_id: str) -> Agent:
        """Return the row of an agent. Raises Refusal("unknown_agent")."""
        rows = self._context.replica.table.rows.agents
        if agent_id not in rows:
            raise not_found("unknown_agent", "agent", agent_id, rows)
        return rows[agent_id]

    async def drain(self, agent_id: str, caller: Caller, *, on: bool) -> Accepted:
        """Drain an agent, or give it work again. Its running work continues. Raises Refusal("unknown_agent")."""
        agent = self.agent(agent_id)
        command = c.AgentDraining(self._context.now_ms(), agent.id, on, caller.by(self._context.agent))
        applied = await self._context.propose(command)
        return Accepted(applied.index, names=(agent.id,))

    async def move_kept_folder(self, key: str, agent_id: str, caller: Caller) -> Accepted:
        """Give a kept folder a new mark, so that only the folder which then gets it is used. No file is touched.

        key: `project/namespace`. agent_id: the agent that writes the mark; "" = the next pod does.

        Raises Refusal: "unknown_folder", "unknown_agent", "stale".
        """
        context = self._context
        await context.replica.caught_up()
        if (row := context.replica.table.rows.kept.get(key)) is None:
            raise not_found("unknown_folder", "kept folder", key, context.replica.table.rows.kept)
        folder = KeptFolder(secrets.token_hex(16), agent_id and self.agent(agent_id).id, written=False)
        command = c.SetKeptFolder(context.now_ms(), key, folder, row.mark, caller.by(context.agent))
        return Accepted((await context.propose(command)).index, names=(key,))

    async def declare_lost(self, agent_id: str, caller: Caller) -> Accepted:
        """Declare a silent agent lost before its lease has ended. Nothing changes if it is lost already.

        Raises Refusal: "unknown_agent", "not_proven_stopped", "agent_responds", "feature_level".
        """
        context = self._context
        await context.replica.caught_up()
        agent = self.agent(agent_id)
        if agent.lost:
            return Accepted(context.replica.applied_index, names=(agent.id,))
        if not caller.assume_stopped:
            text = f"tasks may still be running on {agent.id}; if they have stopped, pass `--assume-stopped`"
            raise Refusal("not_proven_stopped", text, 409)
        why = one_line(caller.why)
        command = c.AssumeStopped(context.now_ms(), agent.id, agent.epoch, caller.by(context.agent), why)
        return Accepted(await context.assume_stopped(command), names=(agent.id,))

    async def remove(self, agent_id: str, caller: Caller) -> Accepted:
        """Remove an agent permanently. Raises Refusal: "unknown_agent", "agent_busy", "last_agent"."""
        agent = self.agent(agent_id)
        command = c.AgentRemoved(self._context.now_ms(), agent.id, caller.by(self._context.agent))
        applied = await self._context.propose(command)
        return Accepted(applied.index, names=(agent.id,))

    async def transfer(self, agent_id: str) -> Agent:
        """Make an agent the leader, and wait until it is. Raises Refusal: "unknown_agent", "no_vote", "no_leader"."""
        agent = self.agent(agent_id)
        if agent.node not in self._context.replica.driver.node.config.voters.incoming:
            raise Refusal("no_vote", f"{agent.id} is not a voter, so it cannot become the leader", 409)
        await self._context.transfer(agent.node)
        return agent

    async def set_lease_terms(self, terms: LeaseTerms, caller: Caller) -> Accepted:
        """Set the lease terms for all agents. The old terms decide about losses until the leases under them expire.

        Raises Refusal("lease_too_short") if a lease could end during an election.
        """
        replica = self._context.replica
        times_s = {row.id: row.election_ms / 1000 for row in replica.table.rows.agents.values()}
        times_s[self._context.agent] = replica.election_s
        agent, election_s = max(times_s.items(), key=lambda item: item[1])
        if terms.ttl_ms / 1000 < (least_s := shortest_lease_s(election_s)):
            text = f"a lease of {terms.ttl_ms / 1000:g} s could expire during an election: agent {agent} uses"
            remedy = f"Choose {least_s:g} s or more, or lower that setting first"
            raise Refusal("lease_too_short", f"{text} --election-time {election_s:g}s. {remedy}", 409)
        command = c.SetLeaseTerms(self._context.now_ms(), terms, caller.by(self._context.agent))
        applied = await self._context.propose(command)
        return Accepted(applied.index)

    async def resume(self, caller: Caller, *, assume_stopped: bool) -> Accepted:
        """Resume a restored cluster, or only its watchers. Raises Refusal: "not_paused", "saved_cluster_runs"."""
        context = self._context
        rows = self._context.replica.table.rows
        if rows.pause is not None and not assume_stopped:
            why = await asyncio.to_thread(why_not_stopped, rows.pause.saved, list(rows.agents.values()))
            if why is not None:
                raise Refusal("saved_cluster_runs", f"the original cluster may still be running: {why}", 409)
        applied = await context.propose(c.ResumeCluster(context.now_ms(), assume_stopped, caller.by(context.agent)))
        hold_ms = context.replica.table.rows.hold_ms
        waits = f"tasks will be assigned in {hold_ms / 1000:g} s, once the previous agents' leases have expired"
        return Accepted(applied.index, notes=(waits,) if hold_ms else ())

    async def accept_clock(self, caller: Caller) -> Accepted:
        """Accept a jump of the voters' clocks now, and set the table's time back to them if it is ahead."""
        applied = await self._context.propose(c.AcceptClock(self._context.now_ms(), caller.by(self._context.agent)))
        return Accepted(applied.index)

    async def set_limits(self, changes: Mapping[str, int], caller: Caller) -> Accepted:
        """Change limits of the run table. changes: new values by the field names of `Limits`."""
        context = self._context
        if changes.get("mask_secrets") is False:
            hint = "to see a value in logs, move it from the secrets to `variables` in the project file"
            raise Refusal("invalid", "mask_secrets cannot be turned off", 422, hint=hint)
        limits = replace(Limits(), **changes)
        names = tuple(changes)
        command = c.SetLimits(context.now_ms(), limits, names, caller.by(context.agent))
        return Accepted((await context.propose(command)).index, names=names)
