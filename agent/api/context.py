"""The parts of the agent that the HTTP API uses."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Container, Mapping
from dataclasses import dataclass, field

from agent.api.access_policy import Access
from agent.api.metrics import Metrics
from agent.api.remote_logs import RemoteLogs
from agent.api.tls import Certificate
from agent.api.wait_reasons import WaitReasons
from agent.backup.scheduled import Backups
from agent.cluster.gossip import GossipService
from agent.cluster.hand_over import Progress
from agent.cluster.membership import MemberContacts
from agent.executor_registry import Engines
from agent.maintenance.archive_cache import ArchiveCache
from agent.maintenance.log_archiver import Archiver
from agent.runtable.rows.model import Run
from agent.services import Service
from agent.store.log_tombstones import LogTombstones
from agent.store.logs import LogStore
from agent.store.mirror.rows import MirrorStatus
from agent.worker.worker import Worker


@dataclass(frozen=True, slots=True)
class ApiContext:
    """The parts of the agent that request handlers use.

    Args:
        not_ready: returns why the agent is not ready, None if it is.
        mirror: returns the state of the mirror database, None if there is none.
        leader_view: returns the members as the leader sees them, None if the leader does not respond.
        hand_over: continues the hand-over of the member with a node number.
        remote_logs: reads output on other agents.
        archived_logs: reads output from the archive.
        archiver: writes output to the archive.
        removals: the outputs that retention has deleted on this agent.
        wait_reasons: asks agents what a run's attempts wait for; the second argument names silent agents to leave out.
        silent_nodes: returns the nodes that do not respond to this agent while it is the leader.
        access: the access policy.
        certificate: the certificate of the HTTP API, None without TLS.
        settings: those that a report for support may have.
        backups: the scheduled backups, None if the agent has no such part.
    """

    service: Service
    worker: Worker
    logs: LogStore
    agent_id: str
    address: str
    version: str
    not_ready: Callable[[], str | None]
    mirror: Callable[[], MirrorStatus | None]
    metrics: Metrics
    leader_view: Callable[[], Awaitable[MemberContacts | None]]
    hand_over: Callable[[int], Awaitable[Progress]]
    remote_logs: RemoteLogs
    archived_logs: ArchiveCache
    archiver: Archiver
    removals: LogTombstones
    gossip: GossipService
    engines: Engines
    wait_reasons: Callable[[Run, Container[str]], Awaitable[WaitReasons]]
    silent_nodes: Callable[[], frozenset[int]] = frozenset
    access: Access = field(default_factory=Access)
    certificate: Certificate | None = None
    settings: Mapping[str, str] = field(default_factory=dict)
    backups: Backups | None = None
