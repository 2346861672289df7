"""Founding or joining a cluster: the I/O for the decisions of `protocol.py`.

An agent without a `--join` list founds a cluster alone, at once. Any other agent contacts the agents of its list until
enough of them have agreed to found, or one belongs to a cluster and accepts it. Afterwards it answers the requests of
other agents, and checks whether its list leads to another cluster.
"""

from __future__ import annotations

import asyncio
import contextlib
import itertools
import logging
import random
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from socket import AF_INET, AF_INET6, SOCK_STREAM
from typing import Any, Final

from agent.cluster.bootstrap import events, messages, protocol
from agent.cluster.bootstrap.promises import PromiseFile
from agent.cluster.rpc import Calls, Request, Response, Sender
from agent.errors import AgentStopped, ConfigError, Refusal
from agent.runtable import levels
from agent.runtable.rows.model import Level
from agent.util.clock import loop_time
from consensus.errors import LogError
from transport.base import Transport
from transport.zmq import has_name

log = logging.getLogger(__name__)

ASK_S: Final = 2.0
RESOLVE_S: Final = 2.0
WATCH_S: Final = 30.0  # long enough to contact every running agent of the list
JOIN_S: Final = 10.0
OWN_S: Final = 1.0  # for a response at this agent's own address
CONNECTED_S: Final = 0.02  # between checks whether a connection is established
SILENT_MS: Final = 10_000


class Join(Request, frozen=True):
    """Request to join the cluster. level: the highest feature level of commands that the sender knows."""

    me: messages.Founder
    version: str
    level: Level = 1


class JoinEphemeral(Join, frozen=True):
    """Request to join as an ephemeral agent, in this epoch."""

    epoch: int = 1


class Welcome(Response, frozen=True):
    """The sender now belongs to the cluster. secret_keys: the text of the key file for the cluster's secrets."""

    cluster: str
    generation: int
    members: tuple[messages.Founder, ...]
    secret_keys: str


@dataclass(frozen=True, slots=True)
class JoinedCluster:
    """The cluster that an agent belongs to.

    founders: empty for an agent that has joined. members: the agents that it can contact.
    """

    cluster: str
    generation: int
    founders: tuple[messages.Founder, ...]
    members: tuple[messages.Founder, ...]
    secret_keys: str = ""


class Bootstrap:
    """One agent's part in founding or joining a cluster."""

    def __init__(
        self,
        me: messages.Founder,
        join: Sequence[str],
        expect: int,
        promises: PromiseFile,
        calls: Calls,
        transport: Transport,
        *,
        version: str,
        membership: events.Membership | None = None,
        ephemeral_epoch: int = 0,
    ) -> None:
        """Create it. Raises ConfigError.

        join, expect: see `BootstrapProtocol`. membership: the agent's cluster, if any.
        ephemeral_epoch: the epoch in which an ephemeral agent joins; 0 = it is durable.
        """
        self._me = me
        self._join = tuple(join)
        self._join_request = Join(me, version, levels.NEWEST)
        if ephemeral_epoch:
            self._join_request = JoinEphemeral(me, version, levels.NEWEST, ephemeral_epoch)
        self._calls = calls
        self._transport = transport
        self._promises = promises
        self._protocol = protocol.BootstrapProtocol(
            me, join, expect if join else 0, promises.record, jitter=random.randrange, membership=membership
        )
        self._done: asyncio.Future[JoinedCluster] = asyncio.get_running_loop().create_future()
        self._numbers = itertools.count(1)
        self._peers: dict[str, int] = {}  # addresses that may have no agent in the table, by a node number below 0
        self._tasks: set[asyncio.Task[Any]] = set()
        self._joining = False
        self._silent_ms: dict[str, int] = {}  # by address: time of the first unanswered request
        self._logged_silent: set[str] = set()
        self._logged_refusal = ""  # the last logged reason why a join was refused
        for request in (messages.Hello, messages.PromiseAsked, messages.RefuseAsked):
            calls.serve(request, self._answer, outsiders=True)

    async def join_or_found(self) -> JoinedCluster:
        """Wait until this agent belongs to a cluster, and return that. Raises ConfigError if it can belong to none."""
        if not self._join:  # the id stays the same at each try, even if the address changes
            cluster = messages.FoundingSet(1, (messages.Founder(self._me.id, self._me.node, "alone"),)).cluster
            self.set_membership(events.Membership(cluster, 1, (self._me,)))
            return JoinedCluster(cluster, 1, (self._me,), (self._me,))
        ticking = asyncio.ensure_future(self._tick_forever())
        try:
            await asyncio.wait((ticking, self._done), return_when=asyncio.FIRST_COMPLETED)
            if not self._done.done():
                ticking.result()
            return self._done.result()
        finally:
            ticking.cancel()
            await asyncio.gather(ticking, return_exceptions=True)

    async def check_address(self) -> None:
        """Check that no other agent answers at the address that this agent, a member, advertises.

        Otherwise the others would send that agent the messages for this one, and could lose both. A name may still
        resolve to an old address, so the check is repeated for a while. If nothing answers, as behind some NATs, the
        agent continues. Raises ConfigError.
        """
        address = self._me.address
        if address == self._transport.address:
            return
        until_ms = _now_ms() + (1000 * WATCH_S if has_name(address) else 0)
        while (other := await self._other_at(address)) is not None:
            text = f"--advertise {address}: agent {other} already uses this address; give each agent its own address"
            if _now_ms() >= until_ms:
                raise ConfigError(text)
            log.warning(text)
            await asyncio.sleep(OWN_S)

    async def _other_at(self, address: str) -> str | None:
        """Return the agent that answers at an address. None: no agent answers, or this one does."""
        peer = -next(self._numbers)
        self._transport.connect(peer, address)
        try:
            async with asyncio.timeout(OWN_S):
                while True:
                    try:
                        state = await self._calls.request(peer, messages.Hello(self._me, ""), messages.BootstrapState)
                    except Refusal:  # not connected yet
                        await asyncio.sleep(CONNECTED_S)
                    else:
                        return state.me.id if state.me.id != self._me.id else None
        except TimeoutError:
            return None
        finally:
            self._transport.disconnect(peer)

    def set_membership(self, membership: events.Membership) -> None:
        """Report this membership to other agents from now on. Call it again when the members change."""
        self._protocol.step(membership, _now_ms())

    async def watch_forever(self) -> None:
        """Check for a while whether the list leads to another cluster. Raises ConfigError if it does."""
        if self._join:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(WATCH_S):
                    await self._tick_forever()
            self.disconnect()

    async def _tick_forever(self) -> None:
        host = self._transport.address.rpartition(":")[0]
        family = AF_INET6 if host.startswith("[") and host != "[::]" else AF_INET
        while True:
            found = await asyncio.gather(*(_resolve(entry, family) for entry in self._join))
            names = dict(zip(self._join, found, strict=True))
            self._keep({address for addresses in found for address in addresses})
            await self._carry_out(self._protocol.step(events.Tick(names), _now_ms()))
            self._log_silent()
            await asyncio.sleep(protocol.TICK_MS / 1000)

    async def _answer(self, _sender: Sender, request: Any) -> messages.BootstrapState:
        await self._carry_out(self._protocol.step(events.RequestReceived(request), _now_ms()))
        return self._protocol.state

    async def _carry_out(self, actions: Sequence[events.Action]) -> None:
        for action in actions:
            match action:
                case events.SendRequest():
                    self._spawn(self._send_request(action))
                case events.StoreRecord():
                    await self._store(action.record)
                    await self._carry_out(self._protocol.step(events.RecordStored(), _now_ms()))
                case events.FoundCluster():
                    founders = action.founders.founders
                    self._finish(JoinedCluster(action.founders.cluster, 1, founders, founders))
                case events.JoinCluster():
                    self._spawn(self._request_join(action))
                case events.Report():
                    (log.error if action.stuck else log.warning)(action.message)
                case events.Fail():
                    raise ConfigError(action.message)

    async def _store(self, record: messages.Record) -> None:
        """Store promises. If that fails, the agent stops: a promise must not be sent before it is on disk (P9)."""
        try:
            await asyncio.to_thread(self._promises.store, record)
        except LogError as error:
            stopped = AgentStopped(f"this agent cannot save its bootstrap state: {error}")
            if not self._done.done():
                self._done.set_exception(stopped)
            raise stopped from error

    def _spawn(self, work: Any) -> None:
        task = asyncio.ensure_future(work)
        self._tasks.add(task)
        task.add_done_callback(self._ended)

    def _ended(self, task: asyncio.Task[Any]) -> None:
        self._tasks.discard(task)
        if not task.cancelled() and (error := task.exception()) is not None and not self._done.done():
            self._done.set_exception(error)

    async def _send_request(self, action: events.SendRequest) -> None:
        self._silent_ms.setdefault(action.address, _now_ms())
        try:
            state = await self._calls.request(
                self._peer(action.address), action.request, messages.BootstrapState, timeout_s=ASK_S
            )
        except Refusal as refusal:
            log.debug("an agent has not responded", extra={"address": action.address, "error": refusal.message})
            return
        self._silent_ms.pop(action.address, None)
        await self._carry_out(self._protocol.step(events.ResponseReceived(action.address, state), _now_ms()))

    async def _request_join(self, action: events.JoinCluster) -> None:
        if self._joining or self._done.done():
            return
        self._joining = True
        try:
            request = self._join_request
            welcome = await self._calls.request(self._peer(action.address), request, Welcome, timeout_s=JOIN_S)
        except Refusal as refusal:
            again = refusal.message == self._logged_refusal  # it asks twice a second
            level = logging.DEBUG if again else logging.WARNING
            log.log(
                level,
                "the cluster has not accepted this agent yet",
                extra={"address": action.address, "error": refusal.message},
            )
            self._logged_refusal = refusal.message
        else:
            self.set_membership(events.Membership(welcome.cluster, welcome.generation, welcome.members))
            joined = JoinedCluster(
                welcome.cluster, welcome.generation, (), welcome.members, secret_keys=welcome.secret_keys
            )
            self._finish(joined)
        finally:
            self._joining = False

    def _finish(self, joined: JoinedCluster) -> None:
        if not self._done.done():
            self._done.set_result(joined)

    def _peer(self, address: str) -> int:
        """Return the number below 0 by which the transport knows an address."""
        if address not in self._peers:
            self._peers[address] = -next(self._numbers)
            self._transport.connect(self._peers[address], address)
        return self._peers[address]

    def _log_silent(self) -> None:
        """Log each unresponsive address once.

        An agent with another cluster key looks the same as a missing agent, so that it learns nothing more (P8).
        """
        for address in [address for address, since_ms in self._silent_ms.items() if _now_ms() - since_ms > SILENT_MS]:
            if address not in self._logged_silent:
                self._logged_silent.add(address)
                log.warning(
                    "an agent of --join does not respond: it is not running or not reachable, or one of the two has "
                    "another cluster key",
                    extra={"address": address},
                )

    def _keep(self, addresses: Collection[str]) -> None:
        """Disconnect from addresses to which the names of the list no longer resolve (P12)."""
        for address in self._peers.keys() - addresses:
            self._transport.disconnect(self._peers.pop(address))
            self._silent_ms.pop(address, None)
            self._logged_silent.discard(address)

    def disconnect(self) -> None:
        """Close the connections that only the founding needed."""
        for peer in self._peers.values():
            self._transport.disconnect(peer)
        self._peers.clear()
        self._silent_ms.clear()

    async def close(self) -> None:
        """Cancel all requests."""
        for task in tuple(self._tasks):
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)


async def _resolve(entry: str, family: int = AF_INET) -> list[str]:
    """Return the addresses, HOST:PORT, to which an entry resolves now. Empty if it does not resolve in time.

    Addresses of one family are preferred: an agent that listens on both families then has one address.
    """
    host, _, port = entry.rpartition(":")
    if ":" not in host and not has_name(entry):  # an IPv4 address needs no resolver, and no thread for it
        return [f"{host}:{int(port)}"]
    try:
        async with asyncio.timeout(RESOLVE_S):
            found = await asyncio.get_running_loop().getaddrinfo(host.strip("[]"), int(port), type=SOCK_STREAM)
    except (OSError, TimeoutError, UnicodeError) as error:  # UnicodeError: the entry cannot be a name
        log.debug("a name cannot be resolved", extra={"entry": entry, "error": str(error)})
        return []
    preferred = [info for info in found if info[0] == family] or found
    hosts = dict.fromkeys(str(info[4][0]) for info in preferred)
    return [f"[{host}]:{port}" if ":" in host else f"{host}:{port}" for host in hosts]


def _now_ms() -> int:
    return int(1000 * loop_time())
