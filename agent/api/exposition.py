"""The text for Prometheus: the counted metrics of `metrics.py`, and metrics that are computed for each scrape.

`metric_definitions.py` has all names. A scrape reads the run table once on the event loop. A thread reads the disk and
writes the text.
"""

from __future__ import annotations

import asyncio
import time
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from typing import Any, Final

from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from agent.api.context import ApiContext
from agent.api.metric_definitions import MEASURES, Kind
from agent.backup.scheduled import Backups, Cause
from agent.cluster.storage_reports import StorageReport
from agent.maintenance.log_archiver import Archiver
from agent.replication.replica import Replica
from agent.runtable.assignment.pools import replays_max
from agent.runtable.rows.access_rows import OTHERS
from agent.runtable.rows.model import INSTANCE_FINAL
from agent.runtable.rows.schedule_rows import MissedReason
from agent.runtable.table import Table
from agent.runtable.views import statistics
from agent.service.schedules.statistics import ScheduleStatistics
from agent.services import Service
from agent.store.mirror.rows import MirrorStatus
from agent.util.timed_loop import TimedLoop
from agent.worker import engine_retry
from agent.worker.worker import Worker
from consensus.messages import NONE

SLICE_RUNS: Final = 250  # counting them takes a millisecond
TICKS_SHARE: Final = 100  # open ticks are counted anew only so often that it costs 1 % of a processor
SCOPES_MAX: Final = 100  # namespaces with their own series in `prime_storage_bytes` (P12)
CONTENT_TYPE: Final = "text/plain; version=0.0.4; charset=utf-8"  # the format of `generate_latest`
Values = float | Mapping[Any, float]  # a single value, or values by a tuple of labels
Measurement = tuple[str, Values]


async def render(context: ApiContext) -> tuple[bytes, str]:
    """Return the text for Prometheus and its content type."""
    mirror = await asyncio.to_thread(context.mirror)
    free, size = await asyncio.to_thread(context.logs.room)
    disk: list[Measurement] = [
        ("prime_disk_free_bytes", free.bytes),
        ("prime_disk_size_bytes", size.bytes),
        ("prime_disk_free_inodes", free.inodes),
        ("prime_disk_inodes", size.inodes),
        ("prime_attempt_log_bytes", context.logs.usage.bytes),
    ]
    storage = await context.worker.values.reports.own()
    replica = context.service.context.replica
    schedules = context.service.schedules.statistics
    tally = await _count_runs(replica)
    await schedules.read(replica.table, replica.clock.now_ms())
    ticks = await _ticks(context.service)
    scraped = _Scrape(
        [
            _family(name, values)
            for name, values in (
                *_agent_values(context, mirror),
                *_runs(tally),
                *_schedules(replica, schedules),
                *_watchers(context.service),
                *ticks,
                *disk,
                *(_storage(storage) if storage else ()),
            )
        ]
    )
    return await asyncio.to_thread(context.metrics.text, scraped), CONTENT_TYPE


class _Scrape(Collector):
    """The metrics computed for one scrape."""

    def __init__(self, families: list[Metric]) -> None:
        self._families = families

    def collect(self) -> Iterable[Metric]:
        return self._families


def _family(name: str, values: Values) -> Metric:
    definition = MEASURES[name]
    make = CounterMetricFamily if definition.kind is Kind.COUNTER else GaugeMetricFamily
    family = make(name, definition.text, labels=definition.labels)
    labelled = values.items() if isinstance(values, Mapping) else (((), values),)
    for labels, value in labelled:
        assert len(labels) == len(definition.labels)
        family.add_metric(labels, value)
    return family


def _by_label(values: Mapping[str, float]) -> Values:
    """Return the values of a metric with one label."""
    return {(label,): value for label, value in values.items()}


def _agent_values(context: ApiContext, mirror: MirrorStatus | None) -> Iterator[Measurement]:
    replica = context.service.context.replica
    yield "prime_agent_info", {(context.agent_id, context.version): 1}
    yield "prime_agent_ready", int(context.not_ready() is None)
    yield "prime_cluster_paused", int(replica.table.rows.pause is not None)
    if isinstance(loop := asyncio.get_running_loop(), TimedLoop):
        yield "prime_loop_longest_turn_seconds", loop.longest_turn_s()
    yield from _raft(context, replica)
    yield from _gossip(context)
    yield from _table(replica)
    yield from _queues(replica)
    yield from _events(replica)
    yield from _attempts(context, context.worker)
    if context.certificate is not None:
        yield "prime_certificate_left_seconds", context.certificate.good_until.timestamp() - time.time()
    if context.archiver.configured:
        yield from _archived(context.archiver)
    if context.backups is not None:
        yield from _backups(context.backups)
    if mirror is not None:
        yield "prime_mirror_up", int(mirror.last_error is None)
        if mirror.behind is not None:
            yield "prime_mirror_lag_runs", mirror.behind


def _raft(context: ApiContext, replica: Replica) -> Iterator[Measurement]:
    node = replica.driver.node
    agents = replica.table.rows.agents.values()
    config = node.config
    ahead_ms = replica.clock.members_ms if replica.leads else {}
    voters = config.voters.incoming | config.voters.outgoing
    clocks = {(agent.id,): ahead_ms[agent.node] / 1000 for agent in agents if agent.node in ahead_ms}
    yield "prime_clock_ahead_seconds", clocks
    yield "prime_clock_jump_seconds", 0 if replica.clock.jump is None else replica.clock.jump.ahead_ms / 1000
    yield "prime_table_time_ahead_seconds", replica.table_ahead_ms() / 1000
    yield "prime_raft_term", replica.term
    yield "prime_raft_leader", int(replica.leads)
    yield "prime_raft_leader_heard", int(replica.leader != NONE)
    yield "prime_raft_leader_changes_total", replica.leader_changes
    yield "prime_raft_voters", len(voters)
    yield "prime_raft_voters_silent", len(voters & context.silent_nodes()) if replica.leads else 0
    yield "prime_raft_last_index", node.last_index
    yield "prime_raft_committed_index", node.committed
    yield "prime_raft_applied_index", replica.applied_index
    yield "prime_raft_snapshots_total", replica.snapshots
    yield "prime_proposals_waiting", replica.waiting
    yield "prime_proposals_held", int(replica.paused_reason is not None)


def _gossip(context: ApiContext) -> Iterator[Measurement]:
    gossip = context.gossip
    yield "prime_agents", _by_label(statistics.agents(context.service.context.replica.table))
    yield "prime_gossip_members", _by_label(gossip.members())
    yield "prime_gossip_changes_total", _by_label(gossip.changes)
    yield "prime_gossip_health", gossip.health
    yield "prime_gossip_rumors", gossip.count
    yield "prime_gossip_rumor_age_seconds", gossip.rumor_age_s


async def _count_runs(replica: Replica) -> statistics.Tally:
    """Count all unfinished runs without blocking the event loop."""
    tally = statistics.Tally(replica.clock.now_ms())
    runs = list(replica.table.rows.runs.values())
    for at in range(0, len(runs), SLICE_RUNS):
        tally.count(runs[at : at + SLICE_RUNS])
        await asyncio.sleep(0)
    return tally


def _runs(tally: statistics.Tally) -> Iterator[Measurement]:
    yield "prime_runs_unfinished", _by_label(tally.runs)
    yield "prime_runs_waiting", _by_label(tally.waiting)
    yield "prime_runs_late", tally.late
    yield "prime_instances_blocked", tally.blocked
    yield "prime_approvals_open", tally.asking
    yield (
        "prime_instances",
        _by_label({state: count for state, count in tally.instances.items() if state not in INSTANCE_FINAL}),
    )


def _schedules(replica: Replica, schedules: ScheduleStatistics) -> Iterator[Measurement]:
    now_ms = replica.clock.now_ms()
    missed = replica.table.rows.ticks_missed
    next_ms = schedules.next_ms(now_ms)
    yield "prime_schedules", _by_label(schedules.counts)
    yield "prime_schedule_lag_seconds", schedules.lag_ms(replica.table, now_ms) / 1000
    yield "prime_schedule_next_tick_timestamp_seconds", {(): next_ms / 1000} if next_ms is not None else {}
    yield "prime_ticks_missed_total", _by_label({reason: missed.get(reason, 0) for reason in MissedReason})


def _watchers(service: Service) -> Iterator[Measurement]:
    found = list(service.watcher_status.measurements()) if service.context.replica.leads else []
    yield "prime_watcher_last_check_timestamp_seconds", {labels: at_s for labels, at_s, _blocked_s in found}
    yield "prime_watcher_blocked_seconds", {labels: blocked_s for labels, _at_s, blocked_s in found}


async def _ticks(service: Service) -> list[Measurement]:
    await service.load_tracking()
    from agent.days.parts import OpenKind, total

    problems = service.problems
    if not problems.available:
        names = "prime_ticks_open", "prime_ticks_stale", "prime_data_age_seconds", "prime_data_ages_left_out"
        return [(name, {}) for name in (*names, "prime_problems")]
    census = await problems.census(reuse_factor=TICKS_SHARE)
    ages, left_out = await service.tables.ages(census)
    counts = {"doubtful": sum(map(len, census.doubts.values())), **await service.problem_counts.read()}
    return [
        ("prime_problems", _by_label(counts)),
        ("prime_data_age_seconds", _by_label(ages)),
        ("prime_data_ages_left_out", left_out),
        ("prime_ticks_open", _by_label({kind: census.kinds[kind] for kind in OpenKind})),
        ("prime_ticks_stale", sum(map(total, census.stale.values()))),
    ]


def _table(replica: Replica) -> Iterator[Measurement]:
    table = replica.table
    yield "prime_runs_finished_total", replica.history_writer.counts
    yield "prime_executions_finished_total", replica.history_writer.counts - replica.history_writer.passenger_counts
    limits = table.rows.limits
    used = statistics.used(table)
    yield "prime_table_bytes", used.pop("bytes_max")
    yield "prime_table_limit_bytes", limits.bytes_max
    yield "prime_table_rows", _by_label({name.removesuffix("_max"): count for name, count in used.items()})
    yield "prime_table_rows_limit", _by_label({name.removesuffix("_max"): getattr(limits, name) for name in used})


def _queues(replica: Replica) -> Iterator[Measurement]:
    """Yield the metrics about waiting work."""
    table = replica.table
    pools = statistics.pools(replica.table)
    yield "prime_instances_ready", _by_label(statistics.instances_ready(table))
    ready, running = statistics.ephemeral_demand(table)
    yield "prime_instances_ready_ephemeral", ready
    yield "prime_instances_running_ephemeral", running
    yield "prime_agents_ephemeral", sum(agent.ephemeral for agent in table.rows.agents.values())
    yield "prime_instances_ready_age_seconds", statistics.longest_wait_ms(table, replica.clock.now_ms()) / 1000
    yield "prime_pool_slots", {pool: slots for pool, (slots, _used) in pools.items()}
    yield "prime_pool_slots_taken", {pool: used for pool, (_slots, used) in pools.items()}
    yield from _namespaces(table)
    yield "prime_replay_slots", replays_max(table)
    yield "prime_replay_slots_taken", table.taken.replays
    yield "prime_replays_unfinished", sum(not replay.final for replay in table.rows.replays.values())


def _namespaces(table: Table) -> Iterator[Measurement]:
    """Yield the metrics about namespaces with a policy. Those that share the policy `*` are added up (P12)."""
    policies = table.rows.access.namespaces or {}
    uses = statistics.namespaces(table)
    named = {team: policy for team, policy in policies.items() if team != OTHERS}
    yield "prime_namespace_slots", {(team,): one.slots for team, one in named.items() if one.slots is not None}
    limits = {(team,): one.unfinished_runs for team, one in named.items() if one.unfinished_runs is not None}
    yield "prime_namespace_runs_limit", limits
    taken = Counter[str]()
    ready = Counter[str]()
    unfinished = Counter[str]()
    for team, use in uses.items():
        label = team if team in named else OTHERS
        taken[label] += use.taken
        ready[label] += use.waiting
        unfinished[label] += use.unfinished
    yield "prime_namespace_slots_taken", _by_label(taken)
    yield "prime_namespace_instances_ready", _by_label(ready)
    yield "prime_namespace_runs_unfinished", _by_label(unfinished)


def _events(replica: Replica) -> Iterator[Measurement]:
    rows = replica.table.rows
    yield "prime_events_waiting", len(rows.events)
    yield "prime_event_endpoints_failing", sum(endpoint.failures > 0 for endpoint in rows.endpoints.values())
    yield "prime_events_given_up_total", rows.events_given_up


def _attempts(context: ApiContext, worker: Worker) -> Iterator[Measurement]:
    table = context.service.context.replica.table
    own = table.rows.agents.get(context.agent_id)
    engines = context.engines
    states = Counter({"starting": 0, "running": 0, "stopping": 0, "ended": 0})
    states.update(attempt.state for attempt in worker.attempts.values())
    yield "prime_slots", own.slots if own is not None else 0
    yield "prime_task_memory_bytes", own.memory_bytes if own is not None else 0
    yield "prime_task_memory_reserved_bytes", table.memory.total[context.agent_id]
    yield "prime_attempts", _by_label(states)
    yield "prime_attempts_started_total", worker.runner.starts
    yield "prime_attempts_ended_total", worker.ended_counts
    yield "prime_attempts_unproven", len(engine_retry.UNPROVEN)
    yield "prime_executor_ready", _by_label({name: int(name in engines.ready) for name in engines.executors})
    yield "prime_executor_errors_total", _by_label({name: engine_retry.ERRORS[name] for name in engines.executors})


def _storage(report: StorageReport) -> Iterator[Measurement]:
    totals = Counter[str]()
    for row in report.stored:
        totals[f"{row.project}/{row.namespace}"] += row.size
    largest = dict(totals.most_common(SCOPES_MAX))
    sizes = Counter[tuple[str, str]]()
    for row in report.stored:
        scope = f"{row.project}/{row.namespace}"
        sizes[scope if scope in largest else OTHERS, row.kind] += row.size
    yield "prime_storage_bytes", sizes
    yield "prime_storage_used_ratio", _by_label(report.ratios)
    yield "prime_storage_evictions_total", _by_label(report.evictions)


def _archived(archive: Archiver) -> Iterator[Measurement]:
    yield "prime_log_archive_backlog", archive.backlog
    yield "prime_log_archived_bytes_total", archive.sent_bytes
    yield "prime_log_archive_failures_total", archive.failures


def _backups(backups: Backups) -> Iterator[Measurement]:
    age_s = backups.age_s()
    state = backups.state
    if age_s is None or state.plan is None:
        return
    failing = state.failure.cause if state.failure else None
    yield "prime_backup_age_seconds", age_s
    yield "prime_backup_interval_seconds", state.plan.every_s
    yield "prime_backup_failing", _by_label({cause: int(cause == failing) for cause in Cause})
