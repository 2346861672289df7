"""All metrics: names, types, labels and descriptions. docs/reference/metrics.md is generated from them.

Names follow Prometheus' conventions: base units, `_total` for counters. The number of
label values is bounded: a fixed set, or the agents, executors, pools (`statistics.POOLS_MAX`), namespaces of the
access file, the namespaces that store the most (`exposition.SCOPES_MAX`), routes or tables (`tables.SERIES_MAX`). Runs,
jobs and addresses are never labels (P12).
"""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum
from typing import Final


class Kind(StrEnum):
    """The Prometheus type of a metric."""

    GAUGE = "gauge"
    COUNTER = "counter"  # from the agent's start
    HISTOGRAM = "histogram"  # from the agent's start


@dataclass(frozen=True, slots=True)
class Metric:
    """One metric. buckets: the upper bounds of a histogram's buckets."""

    name: str
    text: str
    labels: tuple[str, ...] = ()
    buckets: tuple[float, ...] = ()

    @property
    def kind(self) -> Kind:
        """The type, derived from the name and the buckets."""
        if self.buckets:
            return Kind.HISTOGRAM
        return Kind.COUNTER if self.name.endswith("_total") else Kind.GAUGE


_DISK_S: Final = (0.0005, 0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5)
_LOOP_S: Final = (0.001, 0.005, 0.01, 0.025, 0.05, 0.1, 0.3, 0.5, 1, 2.5)
_START_S: Final = (0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10, 30, 60)
_DELAY_S: Final = (0.1, 0.25, 0.5, 1, 2.5, 5, 10, 30, 60, 300, 900, 3600, 14400, 86400)
_ANSWER_S: Final = (0.005, 0.025, 0.1, 0.25, 1, 2.5, 10, 30)  # only a few, because every route has its own set

GROUPS: Final[dict[str, tuple[Metric, ...]]] = {
    "The agent": (
        Metric("prime_agent_info", "Always 1. The labels describe the agent.", ("agent", "version")),
        Metric("prime_agent_ready", "1 while the agent accepts work. If it is 0, /readyz gives the reason."),
        Metric("prime_cluster_paused", "1 from `restore --paused` until `prime cluster resume`."),
        Metric("prime_disk_free_bytes", "Free space on the data disk."),
        Metric("prime_disk_size_bytes", "Size of the data disk."),
        Metric(
            "prime_loop_delay_seconds",
            "Heartbeat timer delay. More than 0.2 s on the leader can trigger an election.",
            buckets=_LOOP_S,
        ),
        Metric(
            "prime_loop_longest_turn_seconds",
            "Longest event loop iteration in the last one to two minutes. Long iterations block all requests.",
        ),
        Metric(
            "prime_clock_ahead_seconds",
            "On the leader: how far each agent's clock is ahead of the voters' median.",
            ("agent",),
        ),
        Metric(
            "prime_clock_jump_seconds",
            "Size of a forward jump in the voters' clocks that the cluster has not accepted, otherwise 0.",
        ),
        Metric(
            "prime_table_time_ahead_seconds",
            "How far the run table's clock is ahead of cluster time. Reported as 0 up to 90 seconds.",
        ),
    ),
    "Raft": (
        Metric("prime_raft_term", "Current Raft term known to the agent."),
        Metric("prime_raft_leader", "1 on the leader, 0 on the other agents."),
        Metric("prime_raft_leader_heard", "1 while the agent is the leader or receives messages from it."),
        Metric("prime_raft_leader_changes_total", "Leader changes that the agent has seen."),
        Metric("prime_raft_voters", "Number of voters."),
        Metric("prime_raft_voters_silent", "Unresponsive voters, as seen by the leader. 0 on other agents."),
        Metric("prime_raft_last_index", "Index of the last entry in the agent's log."),
        Metric("prime_raft_committed_index", "Index of the last committed entry known to the agent."),
        Metric("prime_raft_applied_index", "Index of the last entry applied to the agent's run table."),
        Metric(
            "prime_raft_fsync_duration_seconds",
            "Time to append a batch to the log and sync it to disk.",
            buckets=_DISK_S,
        ),
        Metric(
            "prime_raft_commit_duration_seconds",
            "On the leader: time from appending a batch until a majority has it on disk.",
            buckets=_DISK_S,
        ),
        Metric("prime_raft_snapshots_total", "Snapshots created by the agent."),
        Metric("prime_proposals_waiting", "Proposals waiting to enter the log."),
        Metric(
            "prime_proposals_held",
            "1 on a leader that has stopped proposing, because no majority of agents has the same run table.",
        ),
    ),
    "Agents and gossip": (
        Metric("prime_agents", "Agents by their state in the run table: alive, draining, lost.", ("state",)),
        Metric("prime_agents_ephemeral", "Ephemeral agents in the run table."),
        Metric("prime_gossip_members", "Other agents by gossip state: alive, suspect, dead, left.", ("state",)),
        Metric(
            "prime_gossip_changes_total",
            "Gossip state changes: joined, suspected, refuted (a suspicion), dead, left, updated.",
            ("change",),
        ),
        Metric(
            "prime_gossip_health",
            "0 is healthy. Higher values mean the agent considers itself slow and waits longer before suspecting "
            "others.",
        ),
        Metric("prime_gossip_rumors", "Reports from workers that are not in the run table yet."),
        Metric("prime_gossip_rumor_age_seconds", "Age of the oldest uncommitted worker report, or 0."),
    ),
    "Runs": (
        Metric("prime_runs_unfinished", "Unfinished runs: queued, running.", ("state",)),
        Metric("prime_runs_finished_total", "Finished runs.", ("state", "reason")),
        Metric("prime_executions_finished_total", "Finished runs, counting each batch once.", ("state", "reason")),
        Metric(
            "prime_runs_waiting",
            "Queued runs by reason: the job's concurrency limit, or dependencies (gates).",
            ("reason",),
        ),
        Metric(
            "prime_runs_late",
            "Scheduled runs delayed at least 5 minutes by a slot, a pool or an earlier run.",
        ),
        Metric("prime_instances", "Tasks and hooks of unfinished runs, except those waiting for approval.", ("state",)),
        Metric("prime_approvals_open", "Instances that are waiting for approval."),
        Metric(
            "prime_instances_blocked",
            "Instances whose last attempt could not start because of a missing prerequisite.",
        ),
        Metric(
            "prime_instances_ready",
            "Ready instances by what they are waiting for: an agent slot, a pool slot, a replay slot, free memory, "
            "a matching agent, or their namespace policy.",
            ("reason",),
        ),
        Metric("prime_instances_ready_ephemeral", "Ready instances that could start now with more ephemeral agents."),
        Metric("prime_instances_running_ephemeral", "Slots in use on ephemeral agents that are not draining."),
        Metric(
            "prime_instances_ready_age_seconds", "How long the oldest ready instance has waited, 0 if there is none."
        ),
        Metric(
            "prime_schedule_delay_seconds",
            "Delay before a run starts, reported by the agent that starts it. Measured from the tick for scheduled "
            "runs, otherwise from acceptance.",
            ("origin",),
            _DELAY_S,
        ),
        Metric(
            "prime_pool_slots", "Slots per pool. If there are many pools, some are aggregated.", ("project", "pool")
        ),
        Metric("prime_pool_slots_taken", "Slots in use per pool.", ("project", "pool")),
        Metric("prime_namespace_slots", "The namespace policy's `slots` limit.", ("scope",)),
        Metric(
            "prime_namespace_slots_taken",
            "Running attempts by `project/namespace`, if there is a policy. `*` aggregates unlisted namespaces.",
            ("scope",),
        ),
        Metric("prime_namespace_instances_ready", "Ready instances per namespace.", ("scope",)),
        Metric("prime_namespace_runs_unfinished", "Unfinished runs per namespace.", ("scope",)),
        Metric("prime_namespace_runs_limit", "The namespace policy's `unfinished_runs` limit.", ("scope",)),
        Metric("prime_replays_unfinished", "Unfinished replays."),
        Metric("prime_replay_slots", "Cluster slots available to replays."),
        Metric("prime_replay_slots_taken", "Slots in use by replays."),
        Metric("prime_table_bytes", "Size of the run table."),
        Metric("prime_table_limit_bytes", "Run table size above which requests are rejected with HTTP 429."),
        Metric(
            "prime_table_rows",
            "Rows by kind: runs, finished, requests, agents, removed, held (the longest queue of any job).",
            ("kind",),
        ),
        Metric("prime_table_rows_limit", "Maximum number of rows of each kind.", ("kind",)),
    ),
    "Schedules": (
        Metric(
            "prime_schedules",
            "Schedules of applied jobs: enabled; catching_up (enabled, and several ticks are due); disabled; "
            "not_taken_over (another scheduler runs the job); invalid (runs cannot be created).",
            ("state",),
        ),
        Metric(
            "prime_schedule_lag_seconds",
            "How long the oldest due tick has waited for a run, or 0. Excludes schedules that are catching up.",
        ),
        Metric(
            "prime_schedule_next_tick_timestamp_seconds",
            "Time of the next tick across all schedules. Absent if there is none.",
        ),
        Metric(
            "prime_ticks_open",
            "Missing ticks, as in `prime problems`: failed, cancelled, missed, upstream_failed, overdue, blocked, "
            "repairing.",
            ("kind",),
        ),
        Metric("prime_ticks_stale", "Successful ticks whose input has since changed."),
        Metric(
            "prime_problems",
            "The other entries of `prime problems`: outdated_models, uncovered (gaps), doubtful, failed_events, "
            "failing_jobs, exposed_keys, deadlocks, failed_callbacks, undelivered_alerts, ending_schedules, notes. "
            "Cached for up to ten minutes.",
            ("kind",),
        ),
        Metric(
            "prime_data_age_seconds",
            "Time since the end of a table's complete data; +Inf if its first tick is missing or stale. At most "
            "1,000 tables: those with missing or stale data first, then the oldest.",
            ("table",),
        ),
        Metric("prime_data_ages_left_out", "Tables that `prime_data_age_seconds` leaves out."),
        Metric(
            "prime_ticks_missed_total",
            "Ticks without a run: outage, late, disabled, restored, replayed, imported, ran_early, invalid, failures.",
            ("reason",),
        ),
    ),
    "Attempts and executors": (
        Metric("prime_slots", "The agent's maximum concurrent attempts."),
        Metric("prime_task_memory_bytes", "Memory that tasks may reserve on the agent, 0 without `task-memory`."),
        Metric("prime_task_memory_reserved_bytes", "Memory requested by the agent's process and Docker tasks."),
        Metric(
            "prime_attempts",
            "Attempts on the agent: starting, running, stopping; ended, but not in the run table yet.",
            ("state",),
        ),
        Metric("prime_attempts_started_total", "Attempts started by the agent."),
        Metric(
            "prime_attempts_ended_total",
            "Attempts that finished on the agent. The `approval` reason is not a failure.",
            ("executor", "reason"),
        ),
        Metric(
            "prime_attempts_unproven", "Attempts not confirmed to have stopped. The agent keeps trying to stop them."
        ),
        Metric("prime_disk_free_inodes", "Free inodes on the data disk."),
        Metric("prime_disk_inodes", "Total inodes on the data disk; 0 if its file system does not count them."),
        Metric("prime_attempt_log_bytes", "Disk space used by task logs, measured twice a minute."),
        Metric(
            "prime_executor_ready",
            "1 while the executor can receive work: its engine has responded and accepts the agent's requests.",
            ("executor",),
        ),
        Metric(
            "prime_executor_start_duration_seconds",
            "Time the engine takes to start an attempt.",
            ("executor",),
            _START_S,
        ),
        Metric(
            "prime_executor_errors_total",
            "Requests that the engine did not answer. The agent retries them.",
            ("executor",),
        ),
    ),
    "The disk budget": (
        Metric(
            "prime_storage_bytes",
            "Data on the agent by `project/namespace` and kind: result, upload, artifact, workspace. `*` aggregates "
            "all but the 100 largest namespaces.",
            ("scope", "kind"),
        ),
        Metric(
            "prime_storage_used_ratio",
            "Share of each limit in use: disk, values_max, artifacts, uploads. Data is evicted when one reaches 1.",
            ("limit",),
        ),
        Metric(
            "prime_storage_evictions_total",
            "Values and workspaces that the agent deleted before they expired, to make room.",
            ("kind",),
        ),
    ),
    "With --tls-cert": (
        Metric("prime_certificate_left_seconds", "Time until the certificate expires. Below 0, clients reject it."),
    ),
    "With --log-archive": (
        Metric("prime_log_archive_backlog", "Logs of finished attempts waiting to be archived."),
        Metric("prime_log_archived_bytes_total", "Log bytes archived."),
        Metric("prime_log_archive_failures_total", "Failed attempts to archive a log."),
    ),
    "With --backup-to, unless the cluster is paused": (
        Metric(
            "prime_backup_age_seconds",
            "Age of the last verified backup, or the agent's uptime if none is known.",
        ),
        Metric("prime_backup_interval_seconds", "The `backup-every` setting."),
        Metric(
            "prime_backup_failing",
            "1 for the reason the last backup failed: store_full, store_unavailable, damaged, snapshot, cleanup, "
            "settings.",
            ("cause",),
        ),
    ),
    "With --database": (
        Metric("prime_mirror_up", "1 if the last access to the database succeeded."),
        Metric("prime_mirror_lag_runs", "Finished runs missing from the database. 10,000 means that many or more."),
    ),
    "Enabled watchers, on the leader": (
        Metric(
            "prime_watcher_last_check_timestamp_seconds",
            "When the job's watcher last read its source successfully, or 0 if this leader has not heard of a check.",
            ("project", "job_name"),
        ),
        Metric(
            "prime_watcher_blocked_seconds",
            "How long the watcher's current event has waited for room, or 0.",
            ("project", "job_name"),
        ),
    ),
    "Notifications": (
        Metric("prime_events_waiting", "Notifications waiting for delivery."),
        Metric("prime_events_given_up_total", "Notifications that prime gave up delivering."),
        Metric("prime_event_endpoints_failing", "Endpoints whose last delivery failed."),
    ),
    "HTTP": (
        Metric("prime_http_requests_total", "Requests answered.", ("method", "route", "status")),
        Metric("prime_http_errors_total", "Requests answered with an internal error: HTTP 500."),
        Metric("prime_http_request_duration_seconds", "Response time.", ("route",), _ANSWER_S),
        Metric(
            "prime_http_turned_away_total",
            "Requests rejected by access control: missing, unknown or insufficient token, or too many requests.",
            ("code",),
        ),
        Metric(
            "prime_http_limited_total",
            "Requests rejected by a per-client or global limit: rate, tries (invalid tokens), uploads, streams, "
            "waits, connections.",
            ("limit",),
        ),
    ),
}
MEASURES: Final = {measure.name: measure for group in GROUPS.values() for measure in group}
