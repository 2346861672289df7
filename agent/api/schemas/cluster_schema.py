"""Request and response types for the cluster, its agents, limits and tokens. `schema.py` has the conventions."""

from __future__ import annotations

from datetime import datetime
from typing import Annotated

import msgspec

from agent.api.schemas.schema import AuditView, MetaView, Request, View, Words
from agent.cluster.open_files import AGENTS_MAX
from agent.runtable.rows.catalog_rows import Role


class AgentView(View, frozen=True):
    """One agent.

    - `role`: leader, follower (a voter like the leader), standby (has the log, but no vote), ephemeral (never gets a
      vote) or joining.
    - `state`: alive, draining, silent (does not respond to the leader), lost (other agents can take over its work) or
      unknown (there is no leader that could report it).
    - `match`: the last log index that the agent has.
    - `lag`: how many entries it is behind the leader.
    - `level`: the highest feature level that it supports.
    - `clock_ahead`: how many seconds its clock is ahead of the voters' median, null if unknown.
    - `workspaces`: the number of unfinished runs whose workspace it has. It runs their instances also while it drains.
    - `ephemeral`: whether it was started with `--ephemeral`.
    - `memory`: its `task-memory` setting in bytes, null if it has none.
    - `memory_reserved`: the bytes that its process and Docker tasks have requested.
    - `slots_used`: how many of its `running` attempts hold a slot. Watchers and deferred tasks do not.
    """

    id: str
    address: str
    role: str
    state: str
    epoch: int
    match: int
    lag: int
    version: str
    level: int
    clock_ahead: float | None
    http: str
    slots: int
    running: int
    executors: list[str]
    labels: dict[str, str]
    workspaces: int
    ephemeral: bool
    memory: int | None
    memory_reserved: int
    slots_used: int


class ArchivedView(View, frozen=True):
    """How far an agent has archived its output.

    - `outputs`: the number of outputs on its disk.
    - `backlog`: how many of them are not archived yet.
    - `error`: the error of the last try, null if it succeeded.
    """

    agent: str
    configured: bool
    outputs: int
    backlog: int
    error: str | None


class HandOverView(View, frozen=True):
    """How far an agent has handed its vote and its data to the others.

    - `waits`: what is still to happen. Repeat the request every second until it is empty, and then remove the agent.
    - `warnings`: what could not be checked.
    """

    waits: list[str]
    warnings: list[str]


class DrainBody(Request, frozen=True):
    """Whether to drain the agent (`true`), or to give it work again (`false`)."""

    on: bool = True


class MoveKeepBody(Request, frozen=True):
    """The kept folder as `project/namespace`, and the agent whose folder is used from now on. Without one, a pod's."""

    folder: str
    agent: str = ""


class LostBody(Request, frozen=True):
    """The statement on which an agent is declared lost.

    - `assume_stopped`: the client confirms that the agent's tasks and containers have ended. prime cannot check that.
    - `reason`: why, for the audit log of the cluster.
    """

    assume_stopped: bool = False
    reason: Words = ""


class TransferBody(Request, frozen=True):
    """The id of the agent that shall become the leader."""

    to: str


class ResumeClusterBody(Request, frozen=True):
    """With `assume_stopped` the caller confirms that the saved cluster has stopped, and it is not checked."""

    assume_stopped: bool = False


class LeaseTermsView(View, frozen=True):
    """The terms of leases. Times are in seconds.

    - `ttl`: how long a lease is valid.
    - `stop`: from the end of the lease until work that still runs is killed.
    - `kill`: the longest time that a kill needs to take effect.
    - `rho`: the largest clock drift, as a fraction.
    """

    ttl: float
    stop: float
    kill: float
    rho: float


class LeasesBody(Request, frozen=True):
    """New terms of leases, as in `LeaseTermsView`. Omitted fields stay unchanged."""

    ttl: Annotated[float, msgspec.Meta(ge=0.5, le=3600)] | None = None
    stop: Annotated[float, msgspec.Meta(ge=0, le=600)] | None = None
    kill: Annotated[float, msgspec.Meta(ge=0, le=600)] | None = None
    rho: Annotated[float, msgspec.Meta(ge=0, le=0.2)] | None = None


class LimitsView(View, frozen=True):
    """The limits of the run table. Sizes are in bytes, times in seconds.

    - `runs_max`: unfinished runs.
    - `held_max`: runs of one job that wait because of the job's limit of active runs.
    - `bytes_max`: size of all rows.
    - `finished_max`, `finished_keep`: number and age of the small rows of finished runs. Tick records outlast them,
      and so do up to 50,000 failed, repeated or imported runs of ticks.
    - `requests_max`, `request_keep`: number and age of idempotency keys.
    - `agents_max`: agents.
    - `removed_max`: ids of removed agents, which cannot join again.
    - `replay_percent`: the share of all slots that replays may use.
    - `mask_secrets`: always true, because masking cannot be turned off.
    """

    runs_max: int
    held_max: int
    bytes_max: int
    finished_max: int
    finished_keep: int
    requests_max: int
    request_keep: int
    agents_max: int
    removed_max: int
    replay_percent: int
    mask_secrets: bool


class LimitsBody(Request, frozen=True):
    """New limits, as in `LimitsView`. Omitted fields stay unchanged."""

    runs_max: Annotated[int, msgspec.Meta(ge=1, le=1_000_000)] | None = None
    held_max: Annotated[int, msgspec.Meta(ge=1, le=1_000_000)] | None = None
    bytes_max: Annotated[int, msgspec.Meta(ge=2**20, le=2**36)] | None = None
    finished_max: Annotated[int, msgspec.Meta(ge=1000, le=10_000_000)] | None = None
    finished_keep: Annotated[int, msgspec.Meta(ge=86_400, le=10 * 366 * 86_400)] | None = None
    requests_max: Annotated[int, msgspec.Meta(ge=1000, le=10_000_000)] | None = None
    request_keep: Annotated[int, msgspec.Meta(ge=86_400, le=366 * 86_400)] | None = None
    agents_max: Annotated[int, msgspec.Meta(ge=1, le=AGENTS_MAX)] | None = None
    removed_max: Annotated[int, msgspec.Meta(ge=1000, le=1_000_000)] | None = None
    replay_percent: Annotated[int, msgspec.Meta(ge=1, le=100)] | None = None
    mask_secrets: bool | None = None


class StoredView(View, frozen=True):
    """The size in bytes of one kind of data in a namespace. `kind`: result, upload, artifact or workspace."""

    project: str
    namespace: str
    kind: str
    size: int


class StorageView(View, frozen=True):
    """The disk budget of one agent.

    - `used`: the share of each limit in use: disk, values_max, artifacts and uploads. Data is evicted at 1.
    - `evictions`: by kind, how many values and workspaces the agent has deleted early since it started.
    - `stored`: the data of the namespaces that the caller may see, largest first.
    """

    agent: str
    used: dict[str, float]
    evictions: dict[str, int]
    stored: list[StoredView]


class LimitsAnswer(View, frozen=True):
    """The limits, the usage of those that can be counted, and the audit log of their changes.

    - `storage`: the disk budget of each agent that responds.
    """

    limits: LimitsView
    used: dict[str, int]
    audit: list[AuditView]
    meta: MetaView
    storage: list[StorageView]


class ChangesAnswer(View, frozen=True):
    """The newest entries of the audit log. Runs, replays and notifications have audit logs of their own."""

    changes: list[AuditView]
    meta: MetaView


class MirrorView(View, frozen=True):
    """The mirror database.

    - `behind`: how many finished runs were missing in it at the last check, null if unknown.
    - `error`: the error of the last access, null if it succeeded.
    """

    behind: int | None
    error: str | None


class BackupView(View, frozen=True):
    """The scheduled backups. Durations are in seconds.

    - `to`, `every`, `keep`: the settings.
    - `snapshot`, `last_at`, `age`: the URL of the last snapshot that was read back, its time and its age. Null if no
      backup is known.
    - `lacking`: how many files of jobs or runs it lacks, because no reachable agent had them.
    - `cause`: why the last try failed: store_full, store_unavailable, damaged, snapshot, cleanup or settings. Null if
      it succeeded.
    - `error`: the message of that failure.
    """

    to: str
    every: float
    keep: int
    snapshot: str | None
    last_at: datetime | None
    age: float | None
    lacking: int
    cause: str | None
    error: str | None


class ClockView(View, frozen=True):
    """The cluster's time as this agent knows it. Durations are in seconds.

    - `time`: the time by which the cluster acts.
    - `hosts_time`: the time by the voters' clocks. It differs from `time` while a jump is not accepted.
    - `table_time`: the time of the run table, which is that of its newest command.
    - `table_ahead`: how far that is ahead of `time`; 0 up to 90 seconds.
    - `jump`, `jump_accepted_in`: how far the voters' clocks have jumped ahead, and when the cluster accepts that. Null
      without a jump.
    """

    time: str
    hosts_time: str
    table_time: str
    table_ahead: float
    jump: float | None
    jump_accepted_in: float | None


class ClusterAnswer(View, frozen=True):
    """The cluster as this agent sees it.

    - `level`: the feature level that all agents support.
    - `paused_since`: when it was restored with `--paused`; null if it is not paused.
    - `backup`: null unless the leader or this agent has the setting `backup-to`.
    """

    cluster: str
    generation: int
    leader: str | None
    term: int
    level: int
    agents: list[AgentView]
    leases: LeaseTermsView
    clock: ClockView
    mirror: MirrorView | None
    paused_since: datetime | None
    backup: BackupView | None
    meta: MetaView


class TokenBody(Request, frozen=True):
    """A token to create. It needs `role` or `grants`.

    - `role`: the same as the grant `ROLE@*`.
    - `grants`: each is `ROLE@*`, `ROLE@PROJECT` or `ROLE@PROJECT/NAMESPACE`.
    - `expires_in`: in seconds; without it the token is valid until it is deleted.
    """

    name: Annotated[str, msgspec.Meta(pattern="^[A-Za-z0-9][A-Za-z0-9._-]{0,62}$")]
    role: Role | None = None
    grants: list[str] = []
    expires_in: Annotated[float, msgspec.Meta(ge=1, le=10 * 366 * 86_400)] | None = None


class NewTokenAnswer(View, frozen=True):
    """A new token. Only this response contains `token`; it cannot be read again.

    - `notes`: about projects and namespaces of its grants that do not exist.
    """

    token: str
    name: str
    role: Role
    grants: list[str]
    index: int
    notes: list[str]


class TokenView(View, frozen=True):
    """A token without its secret part.

    - `role`: the highest role in its `grants`.
    - `last`: its last characters, so that its owner can recognise it.
    """

    name: str
    role: Role
    grants: list[str]
    last: str
    created_at: datetime
    created_by: str
    expires_at: datetime | None
    expired: bool


class CallerAnswer(View, frozen=True):
    """Who sends the request. Without a token it is a user of the agent's host, who has all rights.

    - `role`: the highest role in its `grants`.
    """

    name: str
    role: Role
    grants: list[str]
    meta: MetaView


class TokensAnswer(View, frozen=True):
    """Tokens, sorted by name."""

    tokens: list[TokenView]


class StatusAnswer(View, frozen=True):
    """The health of an agent. `reason` is set if it is not ready, or if one of its engines refuses it."""

    status: str
    reason: str | None = None
