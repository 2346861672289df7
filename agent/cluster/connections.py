"""Connections of this agent to the agents in the run table.

An agent that has come back at another address receives no messages, and cannot report its address to the table: leaders
send to the old one. So an agent that has no leader for a while knocks at all agents of its own table. From then on they
reach it at the address that it reports.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Mapping
from typing import Final

from agent.cluster import open_files
from agent.cluster.rpc import Calls, Request, Response, Sender
from agent.errors import AgentRemoved, Refusal
from agent.replication.replica import Replica
from consensus.messages import NONE
from transport.base import Transport

log = logging.getLogger(__name__)

KNOCK_S: Final = 3.0  # time without a leader; a knock during an election does no harm
ASK_S: Final = 2.0
REMOVED: Final = "removed_agent"


class Knock(Request, frozen=True):
    """Notice that the sender has no leader. address: HOST:PORT at which it can be reached."""

    agent: str
    address: str


class Known(Response, frozen=True):
    """Confirmation that the sender is reached at its address from now on."""


class Connections:
    """The connections to every agent in the table.

    Members that are not in it yet are reached at the address from the response to its join request.
    """

    def __init__(
        self, replica: Replica, transport: Transport, calls: Calls, agent: str, address: str, initial: Mapping[int, str]
    ) -> None:
        """Create the connections.

        Args:
            agent: the id of this agent.
            address: its HOST:PORT.
            initial: {node: address} of members, used until the table has them. The table may have this agent first,
                and without a connection to the leader it would get no further entries.
        """
        self._replica = replica
        self._transport = transport
        self._calls = calls
        self._initial = initial
        self._agent = agent
        self._address = address
        self._own_node = replica.driver.node.id
        self._connected: dict[int, str] = {}
        self._moved: dict[int, tuple[str, str]] = {}  # node: the address in the table, and the one that it reports
        calls.serve(Knock, self._on_knock)

    async def run_forever(self) -> None:
        """Update the connections after each applied command, and knock. Ends when cancelled.

        Raises AgentRemoved if this agent was removed.
        """
        async with asyncio.TaskGroup() as group:
            group.create_task(self._knock_forever(), name="knock")
            while True:
                changed = self._replica.changed_if()
                self.update()
                await asyncio.shield(changed)

    def update(self) -> None:
        """Connect to new and moved agents. Disconnect from removed ones once Raft has removed them as well."""
        known = {row.node: row.address for row in self._replica.table.rows.agents.values()}
        members = self._replica.driver.node.config.members or self._initial.keys()
        addresses = {node: at for node, at in self._initial.items() if node in members and node not in known} | known
        self._moved = {node: moved for node, moved in self._moved.items() if addresses.get(node) == moved[0]}
        stayed = [(node, address) for node, address in addresses.items() if node not in self._moved]
        moved = [(node, address) for node, (_before, address) in self._moved.items()]
        # An address belongs to the agent that came there last. An agent with an empty disk counts as a new one.
        latest = {address: node for node, address in (*stayed, *moved)}
        target = {node: address for address, node in latest.items() if address != self._address}
        target.pop(self._own_node, None)
        for node in self._connected.keys() - target.keys():
            if node in addresses or node not in self._replica.driver.node.config.members:
                self._transport.disconnect(node)
                address = self._connected.pop(node)
                if node in addresses:
                    fields = {"agent": self._replica.name_of(node), "address": address}
                    log.warning("disconnected from an agent: another agent uses its address now", extra=fields)
                else:
                    log.info("an agent has left", extra={"node": node})
        if not target.keys() <= self._connected.keys():
            open_files.reserve(len(target))
        for node, address in target.items():
            if self._connected.get(node) != address:
                self._transport.connect(node, address)
                self._connected[node] = address

    # -- an agent without a leader -----------------------------------------------------------------------------------

    async def _knock_forever(self) -> None:
        while True:
            leader_changed = self._replica.leader_changed()
            if self._replica.driver.node.leader != NONE:
                await asyncio.shield(leader_changed)
                continue
            await asyncio.wait((leader_changed,), timeout=KNOCK_S)
            if self._replica.driver.node.leader == NONE:
                await asyncio.gather(*(self._knock(node) for node in tuple(self._connected)))

    async def _knock(self, node: int) -> None:
        try:
            await self._calls.request(node, Knock(self._agent, self._address), Known, timeout_s=ASK_S)
        except Refusal as refusal:
            if refusal.code == REMOVED:
                raise removed(self._agent) from refusal
            log.debug("an agent has not accepted this one's address", extra={"node": node, "error": refusal.message})

    async def _on_knock(self, sender: Sender, request: Knock) -> Known:
        rows = self._replica.table.rows
        if request.agent in rows.removed:
            raise Refusal(REMOVED, f"{request.agent} was removed", 409)
        row = rows.agents.get(request.agent)
        if row is None or row.node != sender.node:
            raise Refusal("unknown_agent", f"{request.agent} is not a cluster member known to this agent", 404)
        if request.address != self._connected.get(row.node):
            if request.address != row.address:  # else it has only knocked before the first connection
                log.info("an agent has moved", extra={"agent": row.id, "address": request.address})
            self._moved.pop(row.node, None)  # moves the node to the end: the latest is last
            self._moved[row.node] = (row.address, request.address)
            self.update()
        return Known()


def removed(agent: str) -> AgentRemoved:
    """Return the error with which a removed agent ends."""
    return AgentRemoved(
        f"{agent} was permanently removed from its cluster. To add this host again, start with an empty data directory"
        " (leave keep/ in it)"
    )
