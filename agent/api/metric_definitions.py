"""All metrics: names, types, labels and descriptions. docs/reference/metrics.md is generated from them.

Names follow Prometheus' conventions: base units, `_total` for counters. The number of
label values is bounded: a fixed set, or the agents, executors, pools (`statistics.POOLS_MAX`), namespaces of the
access file, routes or tables (`tables.SERIES_MAX`). Runs, jobs and addresses are never labels (P12).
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
        Metric("prime_agent_ready", "1 while the agent accepts work. If it is 0, /readyz has the reason."),
        Metric("prime_cluster_paused", "1 from `restore --paused` until `prime cluster resume`."),
        Metric("prime_disk_free_bytes", "Free space on the disk of the data directory."),
        Metric("prime_disk_size_bytes", "Size of the disk of the data directory."),
        Metric(
            "prime_loop_delay_seconds",
            "Delay of the agent's heartbeat timer. If the leader's exceeds 0.2 s, the others may elect a new leader.",
            buckets=_LOOP_S,
        ),
        Metric(
            "prime_loop_longest_turn_seconds",
            "Longest turn of the agent's event loop in the last one to two minutes. All requests wait for it.",
        ),
        Metric(
            "prime_clock_ahead_seconds",
            "On the leader: how far each agent's clock is ahead of the voters' median.",
            ("agent",),
        ),
        Metric(
            "prime_clock_jump_seconds",
            "How far the voters' clocks have jumped ahead, while the cluster has not accepted that; else 0.",
        ),
        Metric(
            "prime_table_time_ahead_seconds",
            "How far the time of the run table is ahead of the cluster's; 0 up to 90 seconds.",
        ),
    ),
    "Raft": (
        Metric("prime_raft_term", "Current Raft term known to the agent."),
        Metric("prime_raft_leader", "1 on the leader, 0 on the other agents."),
        Metric("prime_raft_leader_heard", "1 while the agent is the leader or receives messages from it."),
        Metric("prime_raft_leader_changes_total", "Leader changes that the agent has seen."),
        Metric("prime_raft_voters", "Number of voters."),
        Metric("prime_raft_voters_silent", "On the leader: voters that do not respond to it. 0 on the other agents."),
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
        Metric(
            "prime_gossip_members", "Other agents by their state in gossip: alive, suspect, dead, left.", ("state",)
        ),
        Metric(
            "prime_gossip_changes_total",
            "Changes of that state: joined, suspected, refuted (a suspicion), dead, left, updated.",
            ("change",),
        ),
        Metric(
            "prime_gossip_health",
            "0 is healthy. Above 0 the agent considers itself slow and suspects others later.",
        ),
        Metric("prime_gossip_rumors", "Reports from workers that are not in the run table yet."),
        Metric("prime_gossip_rumor_age_seconds", "Age of the oldest such report, 0 if there is none."),
    ),
    "Runs": (
        Metric("prime_runs_unfinished", "Unfinished runs: queued, running.", ("state",)),
        Metric("prime_runs_finished_total", "Finished runs.", ("state", "reason")),
        Metric(
            "prime_runs_waiting",
            "Queued runs by what they wait for: the limit of active runs of their job, or their dependencies (gates).",
            ("reason",),
        ),
        Metric(
            "prime_runs_late",
            "Scheduled runs that could have started 5 minutes ago. They wait for a slot, a pool or an earlier run.",
        ),
        Metric("prime_instances", "Tasks and hooks of unfinished runs, except those waiting for approval.", ("state",)),
        Metric("prime_approvals_open", "Instances that are waiting for approval."),
        Metric(
            "prime_instances_blocked",
            "Instances whose last attempt could not start, because something that it needs is missing.",
        ),
        Metric(
            "prime_instances_ready",
            "Instances that are ready to start, by what they wait for: a slot on an agent, a slot of a pool, a slot "
            "for replays, free memory, an agent that fits them, or the policy of their namespace.",
            ("reason",),
        ),
        Metric("prime_instances_ready_ephemeral", "Ready instances that further ephemeral agents would start now."),
        Metric("prime_instances_running_ephemeral", "Used slots of the ephemeral agents that do not drain."),
        Metric(
            "prime_instances_ready_age_seconds", "How long the oldest ready instance has waited, 0 if there is none."
        ),
        Metric(
            "prime_schedule_delay_seconds",
            "On the agent that starts a run: time since the run was due. A scheduled run is due at its tick, any other "
            "run when it is accepted.",
            ("origin",),
            _DELAY_S,
        ),
        Metric(
            "prime_pool_slots", "Slots of each pool. If there are many pools, some are added up.", ("project", "pool")
        ),
        Metric("prime_pool_slots_taken", "Used slots of each pool.", ("project", "pool")),
        Metric("prime_namespace_slots", "The `slots` in the policy of a namespace.", ("scope",)),
        Metric(
            "prime_namespace_slots_taken",
            "Running attempts by `project/namespace`, if there is a policy. `*` adds up those that it does not name.",
            ("scope",),
        ),
        Metric("prime_namespace_instances_ready", "Ready instances of each namespace.", ("scope",)),
        Metric("prime_namespace_runs_unfinished", "Unfinished runs of each namespace.", ("scope",)),
        Metric("prime_namespace_runs_limit", "The `unfinished_runs` in the policy of a namespace.", ("scope",)),
        Metric("prime_replays_unfinished", "Unfinished replays."),
        Metric("prime_replay_slots", "Slots of the cluster that replays may use."),
        Metric("prime_replay_slots_taken", "Slots that replays use now."),
        Metric("prime_table_bytes", "Size of the run table."),
        Metric(
            "prime_table_limit_bytes", "Maximum size of the run table. Beyond it requests are refused with HTTP 429."
        ),
        Metric(
            "prime_table_rows",
            "Rows of each limited kind: runs, finished, requests, agents, removed; held: the longest queue of a job.",
            ("kind",),
        ),
        Metric("prime_table_rows_limit", "Maximum number of rows of each kind.", ("kind",)),
    ),
    "Schedules": (
        Metric(
            "prime_schedules",
            "Schedules of applied jobs: enabled; catching_up (enabled, and several ticks are due); disabled; "
            "not_taken_over (another scheduler runs the job); invalid (no run can be made of the job).",
            ("state",),
        ),
        Metric(
            "prime_schedule_lag_seconds",
            "For how long the oldest due tick has waited for its run, 0 if there is none. Schedules that catch up do "
            "not count.",
        ),
        Metric(
            "prime_schedule_next_tick_timestamp_seconds", "Time of the next tick of any schedule. Missing without one."
        ),
        Metric(
            "prime_ticks_open",
            "Missing ticks, as in `prime problems`: failed, cancelled, missed, upstream_failed, overdue, blocked, "
            "repairing.",
            ("kind",),
        ),
        Metric("prime_ticks_stale", "Successful ticks whose input has changed since."),
        Metric(
            "prime_problems",
            "The other entries of `prime problems`: outdated_models, uncovered (gaps), doubtful, failed_events, "
            "failed_callbacks, ending_schedules, notes. Cached for up to ten minutes.",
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
        Metric("prime_slots", "Attempts that can run at a time on the agent."),
        Metric("prime_task_memory_bytes", "Memory that tasks may reserve on the agent, 0 without `task-memory`."),
        Metric("prime_task_memory_reserved_bytes", "Memory that the agent's process and Docker tasks have requested."),
        Metric(
            "prime_attempts",
            "Attempts on the agent: starting, running, stopping; ended, but not in the run table yet.",
            ("state",),
        ),
        Metric("prime_attempts_started_total", "Attempts started by the agent."),
        Metric(
            "prime_attempts_ended_total",
            "Attempts that ended on the agent. The reason `approval` is no failure.",
            ("executor", "reason"),
        ),
        Metric("prime_attempts_unproven", "Attempts whose end the agent cannot prove. It keeps trying to stop them."),
        Metric("prime_disk_free_inodes", "Free inodes on the disk of the data directory."),
        Metric("prime_disk_inodes", "All inodes of the data disk; 0 if its file system does not count them."),
        Metric("prime_attempt_log_bytes", "Disk space that the output of attempts takes, measured twice a minute."),
        Metric(
            "prime_executor_ready",
            "1 while the agent gets work for the executor: its engine has responded, and does not refuse the agent.",
            ("executor",),
        ),
        Metric(
            "prime_executor_start_duration_seconds",
            "Time that the engine needs to start an attempt.",
            ("executor",),
            _START_S,
        ),
        Metric(
            "prime_executor_errors_total",
            "Requests that the engine did not answer. The agent retries them.",
            ("executor",),
        ),
    ),
    "With --tls-cert": (
        Metric("prime_certificate_left_seconds", "Time until the certificate expires. Below 0, clients refuse it."),
    ),
    "With --log-archive": (
        Metric("prime_log_archive_backlog", "Outputs of ended attempts that are not archived yet."),
        Metric("prime_log_archived_bytes_total", "Bytes of output archived."),
        Metric("prime_log_archive_failures_total", "Failed attempts to archive an output."),
    ),
    "With --backup-to, unless the cluster is paused": (
        Metric(
            "prime_backup_age_seconds",
            "Age of the last backup that was read back. If none is known, the time since the agent's start.",
        ),
        Metric("prime_backup_interval_seconds", "The setting `backup-every`."),
        Metric(
            "prime_backup_failing",
            "1 for the cause of the last try's failure: store_full, store_unavailable, damaged, snapshot, cleanup, "
            "settings.",
            ("cause",),
        ),
    ),
    "With --database": (
        Metric("prime_mirror_up", "1 if the last access to the database succeeded."),
        Metric("prime_mirror_lag_runs", "Finished runs missing in the database. 10,000 means that many or more."),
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
            "Requests refused by access control: missing, unknown or insufficient token, or too many requests.",
            ("code",),
        ),
        Metric(
            "prime_http_limited_total",
            "Requests refused because one client or all clients reached a limit: rate, tries (wrong tokens), "
            "uploads, streams, waits, connections.",
            ("limit",),
        ),
    ),
}
MEASURES: Final = {measure.name: measure for group in GROUPS.values() for measure in group}
