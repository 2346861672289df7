"""Routes for the cluster, health checks and metrics."""

from __future__ import annotations

import asyncio
from contextlib import aclosing
from typing import Final

import msgspec
from aiohttp import web

from agent.api import exposition, views
from agent.api.context import ApiContext
from agent.api.schemas import cluster_schema as c
from agent.api.schemas import schema as s
from agent.api.server import sse
from agent.api.server.auth import caller
from agent.api.server.routing import (
    Routes,
    Within,
    catch_up,
    context_of,
    json_response,
)
from agent.backup import snapshot
from agent.cluster.membership import Contact
from agent.cluster.storage_reports import StorageReport
from agent.errors import Refusal
from agent.replication.replica import Replica
from agent.runtable.rows.agent_rows import Agent, LeaseTerms
from agent.runtable.rows.audit import Action
from agent.runtable.runs.workspaces import count_by_agent
from agent.runtable.views import statistics
from agent.service.auth.reach import Reach
from agent.util.timestamps import moment, timestamp

SILENT_MS: Final = 2_000
SNAPSHOT_TYPE: Final = "application/octet-stream"
ROUTES: Final = Routes()


@ROUTES.read("/api/v1/cluster", "cluster", Within.ANY)
async def _cluster(request: web.Request, _parameters: s.ReadQuery) -> c.ClusterAnswer:
    """Get this agent's view of the cluster."""
    context = context_of(request)
    replica = context.service.context.replica
    rows = replica.table.rows
    mirror = await asyncio.to_thread(context.mirror)
    leader_view, backup = await asyncio.gather(context.leader_view(), _backup(context))
    contacts = {contact.node: contact for contact in leader_view.contacts} if leader_view is not None else {}
    last_index = leader_view.last if leader_view is not None else rows.index
    has_leader = views.leader(context) is not None
    agents = []
    pinned = count_by_agent(replica.table)
    for agent in rows.agents.values():
        contact = contacts.get(agent.node)
        match = contact.match if contact is not None else rows.index if agent.id == context.agent_id else 0
        agents.append(
            c.AgentView(
                id=agent.id,
                address=agent.address,
                role=_role(replica, agent),
                state=_state(agent, contact, known=has_leader or agent.id == context.agent_id),
                epoch=agent.epoch,
                match=match,
                lag=max(0, last_index - match),
                version=agent.version,
                level=agent.level,
                clock_ahead=contact.ahead_ms / 1000 if contact is not None and contact.ahead_ms is not None else None,
                http=agent.http,
                slots=agent.slots,
                running=len(replica.table.assigned.get(agent.id, ())),
                slots_used=replica.table.busy(agent.id),
                executors=list(agent.executors),
                labels=agent.labels,
                workspaces=pinned[agent.id],
                ephemeral=agent.ephemeral,
                memory=agent.memory_bytes or None,
                memory_reserved=replica.table.memory.total[agent.id],
            )
        )
    return c.ClusterAnswer(
        cluster=rows.cluster,
        generation=rows.generation,
        leader=views.leader(context),
        term=replica.term,
        level=rows.level,
        agents=agents,
        leases=_lease_terms(rows.leases.terms),
        clock=_clock(replica),
        mirror=None if mirror is None else c.MirrorView(behind=mirror.behind, error=mirror.last_error),
        paused_since=None if rows.pause is None else moment(rows.pause.since_ms),
        backup=backup,
        meta=views.meta(context),
    )


async def _backup(context: ApiContext) -> c.BackupView | None:
    if context.backups is None:
        return None
    state = await context.backups.current_state()
    if state.plan is None:
        return None
    last = state.last
    failure = state.failure
    return c.BackupView(
        to=state.plan.to,
        every=state.plan.every_s,
        keep=state.plan.keep,
        snapshot=last.url if last else None,
        last_at=moment(last.time_ms) if last else None,
        age=last.age_s(context.service.context.now_ms()) if last else None,
        lacking=last.lacking if last else 0,
        cause=failure.cause if failure else None,
        error=failure.message if failure else None,
    )


def _clock(replica: Replica) -> c.ClockView:
    now_ms = replica.clock_ms()
    jump = replica.clock.jump
    return c.ClockView(
        time=timestamp(now_ms),
        hosts_time=timestamp(now_ms if jump is None else now_ms + jump.ahead_ms),
        table_time=timestamp(replica.table.rows.time_ms),
        table_ahead=replica.table_ahead_ms() / 1000,
        jump=None if jump is None else jump.ahead_ms / 1000,
        jump_accepted_in=None if jump is None else max(0, jump.accepted_ms - now_ms) / 1000,
    )


def _role(replica: Replica, agent: Agent) -> str:
    """Return the agent's role in the Raft cluster: "joining" until it has one."""
    config = replica.driver.node.config
    if agent.ephemeral and agent.node in config.learners:
        return "ephemeral"
    if agent.node and agent.node == replica.driver.node.leader:
        return "leader"
    if agent.node in config.voters.incoming | config.voters.outgoing:
        return "follower"
    return "standby" if agent.node in config.learners else "joining"


def _state(agent: Agent, contact: Contact | None, *, known: bool) -> str:
    """Return the agent's state for `AgentView`. known: whether a leader would report a silent agent."""
    if agent.lost:
        return "lost"
    if not known:
        return "unknown"
    if contact is not None and contact.silent_ms > SILENT_MS:
        return "silent"
    return "draining" if agent.draining else "alive"


@ROUTES.admin("POST", "/api/v1/cluster/agents/{agent}/drain", "drainAgent", body_optional=True)
async def _drain(request: web.Request, sent: c.DrainBody) -> s.AppliedView:
    """Drain an agent, or return it to service."""
    agents = context_of(request).service.agents
    name = request.match_info["agent"]
    return views.applied(await agents.drain(name, caller(request), on=sent.on))


@ROUTES.admin("POST", "/api/v1/cluster/agents/{agent}/lost", "declareLost", refusals=(409,))
async def _declare_lost(request: web.Request, sent: c.LostBody) -> s.AppliedView:
    """Declare an unresponsive agent lost before its lease expires, reassigning its work immediately."""
    who = caller(request).stating(sent.reason, assume_stopped=sent.assume_stopped)
    return views.applied(await context_of(request).service.agents.declare_lost(request.match_info["agent"], who))


async def silent_ms(context: ApiContext) -> dict[str, int]:
    """Return for how long each silent agent has not responded to the leader. Empty if no leader can be asked."""
    leader_view = await context.leader_view()
    silent = (
        {contact.node: contact.silent_ms for contact in leader_view.contacts if contact.silent_ms > SILENT_MS}
        if leader_view is not None
        else {}
    )
    agents = context.service.context.replica.table.rows.agents.values()
    return {agent.id: silent[agent.node] for agent in agents if agent.node in silent and not agent.lost}


@ROUTES.read("/api/v1/cluster/agents/{agent}/archive", "agentArchive", Within.CLUSTER, refusals=(409,))
async def _archived(request: web.Request) -> c.ArchivedView:
    """Get an agent's log archiving progress."""
    context = context_of(request)
    name = request.match_info["agent"]
    row = context.service.agents.agent(name)
    if row.lost or name in await silent_ms(context):
        raise Refusal("agent_away", f"agent {name} is not responding, so its archive status is unknown", 409)
    state = await (context.archiver.state() if name == context.agent_id else context.archiver.ask(row.node))
    return c.ArchivedView(
        agent=name,
        configured=state.configured,
        outputs=state.outputs,
        backlog=state.backlog,
        error=state.error or None,
    )


@ROUTES.admin("POST", "/api/v1/cluster/agents/{agent}/hand-over", "handOver")
async def _hand_over(request: web.Request) -> c.HandOverView:
    """Hand over an agent's vote and data before removing it."""
    context = context_of(request)
    progress = await context.hand_over(context.service.agents.agent(request.match_info["agent"]).node)
    return c.HandOverView(waits=[*progress.waits], warnings=[*progress.warnings])


@ROUTES.admin("DELETE", "/api/v1/cluster/agents/{agent}", "removeAgent", refusals=(409,))
async def _remove(request: web.Request) -> s.AppliedView:
    """Remove an agent from the cluster permanently."""
    agents = context_of(request).service.agents
    name = request.match_info["agent"]
    return views.applied(await agents.remove(name, caller(request)))


@ROUTES.admin("POST", "/api/v1/cluster/move-keep", "moveKeep", refusals=(409,))
async def _move_keep(request: web.Request, sent: c.MoveKeepBody) -> s.AppliedView:
    """Switch a namespace's kept folders to another agent or a new volume."""
    agents = context_of(request).service.agents
    return views.applied(await agents.move_kept_folder(sent.folder, sent.agent, caller(request)))


@ROUTES.admin("POST", "/api/v1/cluster/transfer", "transfer", refusals=(409,))
async def _transfer(request: web.Request, sent: c.TransferBody) -> s.AppliedView:
    """Make another agent the leader."""
    agent = await context_of(request).service.agents.transfer(sent.to)
    return s.AppliedView(index=context_of(request).service.context.replica.applied_index, names=[agent.id])


@ROUTES.admin("POST", "/api/v1/cluster/resume", "resumeCluster", body_optional=True, refusals=(409,))
async def _resume(request: web.Request, sent: c.ResumeClusterBody) -> s.AppliedView:
    """Resume the watchers of a restored cluster, or all of it after `--paused`."""
    agents = context_of(request).service.agents
    return views.applied(await agents.resume(caller(request), assume_stopped=sent.assume_stopped))


@ROUTES.admin("PUT", "/api/v1/cluster/leases", "setLeases", refusals=(409,))
async def _set_leases(request: web.Request, sent: c.LeasesBody) -> s.AppliedView:
    """Set how long agents may run work without reaching a leader."""
    now = _lease_terms(context_of(request).service.context.replica.table.rows.leases.terms)
    seconds = [getattr(now if getattr(sent, name) is None else sent, name) for name in ("ttl", "stop", "kill", "rho")]
    terms = LeaseTerms(*(round(1000 * value) for value in seconds))
    return views.applied(await context_of(request).service.agents.set_lease_terms(terms, caller(request)))


def _lease_terms(terms: LeaseTerms) -> c.LeaseTermsView:
    return c.LeaseTermsView(
        *(value / 1000 for value in (terms.ttl_ms, terms.stop_ms, terms.kill_ms, terms.rho_permille))
    )


@ROUTES.admin("POST", "/api/v1/cluster/clock/accept", "acceptClock", refusals=(409,))
async def _accept_clock(request: web.Request) -> s.AppliedView:
    """Accept the voters' clocks, and rewind the run table's clock if it is ahead."""
    return views.applied(await context_of(request).service.agents.accept_clock(caller(request)))


@ROUTES.read("/api/v1/cluster/limits", "limits", Within.ANY)
async def _limits(request: web.Request, _parameters: s.ReadQuery) -> c.LimitsAnswer:
    """Get run table limits and usage, and each agent's disk budget."""
    reports = await context_of(request).worker.values.reports.by_agent()
    reach = Reach.of(caller(request).rights)
    table = context_of(request).service.context.replica.table
    values = msgspec.structs.asdict(table.rows.limits)
    limits = {name.removesuffix("_ms"): n // 1000 if name.endswith("_ms") else n for name, n in values.items()}
    return c.LimitsAnswer(
        limits=c.LimitsView(**limits | {"mask_secrets": True}),
        used=statistics.used(table),
        audit=[views.audit(change) for change in table.rows.changes if change.parse().action == Action.LIMITS],
        meta=views.meta(context_of(request)),
        storage=[_storage(agent, report, reach) for agent, report in reports.items()],
    )


def _storage(agent: str, report: StorageReport, reach: Reach) -> c.StorageView:
    visible = (row for row in report.stored if reach.has(row.project, row.namespace))
    stored = [
        c.StoredView(project=row.project, namespace=row.namespace, kind=row.kind, size=row.size) for row in visible
    ]
    return c.StorageView(agent=agent, used=report.ratios, evictions=report.evictions, stored=stored)


@ROUTES.admin("PUT", "/api/v1/cluster/limits", "setLimits", refusals=(422,))
async def _set_limits(request: web.Request, sent: c.LimitsBody) -> s.AppliedView:
    """Change run table limits."""
    given = msgspec.structs.asdict(sent)
    times = {name: f"{name}_ms" for name in ("finished_keep", "request_keep")}
    changes = {times.get(name, name): n * 1000 if name in times else n for name, n in given.items() if n is not None}
    return views.applied(await context_of(request).service.agents.set_limits(changes, caller(request)))


@ROUTES.admin("GET", "/api/v1/cluster/audit", "audit")
async def _audit(request: web.Request, _parameters: s.ReadQuery) -> c.ChangesAnswer:
    """Get the audit log, oldest entry first."""
    rows = context_of(request).service.context.replica.table.rows
    changes = sorted((*rows.changes, *rows.overrides), key=lambda entry: entry.at_ms)
    return c.ChangesAnswer(changes=[views.audit(change) for change in changes], meta=views.meta(context_of(request)))


class SnapshotQuery(s.Request, frozen=True):
    """What the snapshot contains. With `history=false` it omits the finished runs and their blobs."""

    history: bool = True


@ROUTES.admin("GET", "/api/v1/cluster/snapshot", "clusterSnapshot", media=SNAPSHOT_TYPE)
async def _snapshot(request: web.Request, parameters: SnapshotQuery) -> web.StreamResponse:
    """Download a snapshot for `prime cluster snapshot restore`.

    Its secrets are encrypted, and it requires the role admin (P8).
    """
    context = context_of(request).service.context
    await catch_up(context.replica)

    async def send(response: web.StreamResponse) -> None:
        async with aclosing(
            snapshot.stream(context, context_of(request).version, history=parameters.history)
        ) as pieces:
            async for piece in pieces:
                await sse.write(request, response, piece)

    return await sse.lasting(request, {"Content-Type": SNAPSHOT_TYPE, "Cache-Control": "no-store"}, send)


@ROUTES.public("GET", "/healthz", "health")
async def _health(request: web.Request) -> c.StatusAnswer:
    """Check agent liveness."""
    del request
    return c.StatusAnswer(status="alive")


@ROUTES.public("GET", "/readyz", "ready")
async def _ready(request: web.Request) -> c.StatusAnswer | web.Response:
    """Check agent readiness; returns 503 with a reason if not ready."""
    reason = context_of(request).not_ready()
    if reason is not None:
        return json_response(c.StatusAnswer(status="not ready", reason=reason), 503, {"Retry-After": "1"})
    return c.StatusAnswer(status="ready", reason=context_of(request).engines.refusal)


@ROUTES.read("/metrics", "metrics", Within.CLUSTER, media="text/plain")
async def _metrics(request: web.Request) -> web.Response:
    """Get Prometheus metrics."""
    text, content_type = await exposition.render(context_of(request))
    return web.Response(body=text, headers={"Content-Type": content_type})
