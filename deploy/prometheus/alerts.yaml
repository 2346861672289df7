# Alerts for operators, with what to do. docs/reference/metrics.md#alerts is generated from
# deploy/prometheus/alerts.yaml by `make reference`, and so is the copy in the Helm chart.
# `promtool test rules alerts_test.yaml` checks that each alert fires when it should, and only then.
# `instance` distinguishes the agents of a cluster, and so does `pod`, which a ServiceMonitor adds.
groups:
  - name: prime
    rules:
      - alert: PrimeClusterDown
        # Targets can vanish with their pods, so the rule remembers the clusters of the last day.
        expr: >-
          (count by (cluster) (last_over_time(up{job="prime"}[1d])) unless on (cluster) (up{job="prime"} == 1))
          or on () absent(prime_agent_info)
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: "No agent in the cluster is responding"
          description: >-
            Either all agents are down, so no jobs run and no notifications are sent, or Prometheus cannot scrape them.
            Check its Targets page for an error such as an expired token. Restart the agents with their data
            directories. If their disks are lost, see backup.md. If you retired the cluster, silence this for a day.
          runbook: docs/reference/metrics.md#alerts
      - alert: PrimeNoLeader
        expr: max without (instance, pod) (prime_raft_leader) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The cluster has no leader, so it cannot accept or start runs"
          description: >-
            A majority of voters must be able to reach each other on their `--bind` ports. Start the agents that are
            down; `prime cluster status` on any agent shows which ones it can reach. If most voters are permanently
            lost, run `prime cluster recover` to continue with the rest. Running tasks are stopped when their leases
            expire, after two minutes by default.
          runbook: docs/reference/metrics.md#alerts
      - alert: PrimeTablesDiffer
        expr: max without (instance, pod) (prime_proposals_held) > 0
        labels: {severity: critical}
        annotations:
          summary: "The agents' run tables have diverged, so the cluster is rejecting all changes"
          description: >-
            Start the agents that are down. Once a majority has the same table, the leader continues automatically.
            Otherwise see "When tables differ" in troubleshooting.md.
          runbook: docs/reference/metrics.md#alerts
      - alert: PrimeAgentDown
        expr: up{job="prime"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is not responding"
          description: >-
            Check the host and the end of the agent's log, then restart it with the same data directory. If it hung, it
            logs that on restart. Other agents take over its work when its lease expires, after two minutes by default.
            If it is gone for good, start a replacement first, then remove it with `prime cluster leave`.
          runbook: docs/reference/metrics.md#alerts
      - alert: PrimeAgentNotReady
        expr: prime_agent_ready == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is not accepting work"
          description: >-
            `GET /readyz` shows why: the agent cannot reach a leader, its disk is full, its only engine rejects it, or
            it is still starting.
          runbook: docs/reference/metrics.md#alerts
      - alert: PrimeAgentLost
        expr: max without (instance, pod) (prime_agents{state="lost"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} agents are lost"
          description: >-
            `prime cluster status` lists them. Restart them, or start replacements and then remove the lost agents with
            `prime cluster leave`. The leader removes them automatically after an hour.
          runbook: docs/reference/metrics.md#alerts
      - alert: PrimeNoSpareVoter
        expr: prime_raft_voters_silent > 0 and prime_raft_voters - prime_raft_voters_silent <= floor(prime_raft_voters / 2) + 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "The cluster will lose quorum if one more voter fails"
          description: >-
            Start the agents that are down, or add a new one with `--join`. A standby is promoted to replace a lost
            voter.
          runbook: docs/reference/metrics.md#alerts
      - alert: PrimeLeaderChanges
        expr: max without (instance, pod) (increase(prime_raft_leader_changes_total[15m])) > 4
        labels: {severity: warning}
        annotations:
          summary: "The leader is changing too often"
          description: >-
            Possible causes are hosts that stall for 0.3 s, slow disks, and packet loss. Check PrimeAgentSlow,
            PrimeDiskSlow and the network between the hosts, or raise the election-time setting.
          runbook: docs/reference/metrics.md#alerts
      - alert: PrimeAgentSlow
        expr: histogram_quantile(0.99, rate(prime_loop_delay_seconds_bucket[5m])) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is sending heartbeats late"
          description: >-
            The host is short of CPU. Lower `--slots`, or set CPU limits on tasks.
          runbook: docs/reference/metrics.md#alerts
      - alert: PrimeAgentStalls
        expr: max_over_time(prime_loop_longest_turn_seconds[10m]) > 0.3
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} keeps stalling"
          description: >-
            A stall of 0.3 s on the leader can cause an election. Check the host for swapping and CPU throttling.
          runbook: docs/reference/metrics.md#alerts
      - alert: PrimeDiskSlow
        expr: histogram_quantile(0.99, rate(prime_raft_fsync_duration_seconds_bucket[5m])) > 0.25
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The disk on {{ $labels.instance }} is slow"
          description: >-
            Every write must reach a majority of the voters' disks. Move `--data-dir` to a disk that tasks do not use.
          runbook: docs/reference/metrics.md#alerts
      - alert: PrimeCommitSlow
        expr: histogram_quantile(0.99, rate(prime_raft_commit_duration_seconds_bucket[5m])) > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "Commits to the Raft log are slow"
          description: >-
            If no disk is slow (PrimeDiskSlow), the cause is the network between the agents.
          runbook: docs/reference/metrics.md#alerts
      - alert: PrimeAgentBehind
        expr: max without (instance, pod) (prime_raft_committed_index) - ignoring (instance, pod) group_right prime_raft_applied_index > 10000
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is {{ $value }} Raft log entries behind"
          description: >-
            The agent is serving stale state. Check its CPU, its disk, and its connection to the other agents.
          runbook: docs/reference/metrics.md#alerts
      - alert: PrimeClockOff
        expr: abs(prime_clock_ahead_seconds) > 5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The clock on agent {{ $labels.agent }} is off by {{ $value }} s"
          description: >-
            Correct the clock and enable NTP on the host. The cluster ignores clocks that are off by more than 30
            seconds.
          runbook: docs/reference/metrics.md#alerts
      - alert: PrimeClockJumped
        expr: prime_clock_jump_seconds != 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The voters' clocks jumped by {{ $value }} s"
          description: >-
            The cluster accepts the new time five minutes after the jump. If it is wrong, fix the clocks before then.
          runbook: docs/reference/metrics.md#alerts
      - alert: PrimeTimeAhead
        expr: prime_table_time_ahead_seconds > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "The run table's clock is {{ $value }} s ahead"
          description: >-
            Schedules, retries and timeouts are on hold. Check the hosts' clocks, then run `prime cluster clock
            --accept`.
          runbook: docs/reference/metrics.md#alerts
      - alert: PrimeDiskFull
        expr: prime_disk_free_bytes / prime_disk_size_bytes < 0.1 or prime_disk_free_inodes / prime_disk_inodes < 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The disk on {{ $labels.instance }} is nearly full"
          description: >-
            Free up space or inodes. When the disk is full, tasks wait and output is lost. See docs/install.md for what
            prime stores there and for how long.
          runbook: docs/reference/metrics.md#alerts
      - alert: PrimeEvictionNear
        expr: prime_storage_used_ratio > 0.8
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is about to evict stored data"
          description: >-
            The disk budget's `{{ $labels.limit }}` limit is over 80% used. Once it is full, results, uploads, artifacts
            or workspaces are deleted early. `prime cluster limits` shows which namespace stores the most. Add disk
            space, raise `values-max` or lower `values-keep`. See docs/reference/disk-budget.md.
          runbook: docs/reference/metrics.md#alerts
      - alert: PrimeCertificateEnds
        expr: prime_certificate_left_seconds < 7 * 86400
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The TLS certificate on {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          description: >-
            Replace the `--tls-cert` and `--tls-key` files; the agent reloads them immediately. Once the certificate
            expires, clients and Prometheus cannot connect, but the agent keeps running jobs.
          runbook: docs/reference/metrics.md#alerts
      - alert: PrimeLimitNear
        expr: max without (instance, pod) (prime_table_bytes / prime_table_limit_bytes or prime_table_rows{kind!="finished"} / prime_table_rows_limit) > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The run table is nearly full"
          description: >-
            Once it is full, requests are rejected with HTTP 429. Use `prime cluster limits` to see the usage and raise
            the limits.
          runbook: docs/reference/metrics.md#alerts
      - alert: PrimeTicksWait
        expr: min without (instance, pod) (prime_schedule_lag_seconds) > 300
        labels: {severity: critical}
        annotations:
          summary: "A scheduled run is {{ $value | humanizeDuration }} overdue and has not been created"
          description: >-
            `prime schedule list --due 0s` lists the overdue schedules. If PrimeLimitNear is also firing, the run table
            is full. Otherwise, search the leader's log for "tick" to find the reason.
          runbook: docs/reference/metrics.md#alerts
      - alert: PrimeTicksMissed
        expr: max without (instance, pod) (increase(prime_ticks_missed_total{reason=~"outage|late|invalid"}[15m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "Scheduled runs were missed ({{ $labels.reason }})"
          description: >-
            After an outage, jobs without `catch_up` run only their latest tick. `prime problems` shows the runs that
            are still needed, and `prime repair` starts them.
          runbook: docs/reference/metrics.md#alerts
      - alert: PrimeTicksOpen
        expr: sum without (kind) (max without (instance, pod) (prime_ticks_open)) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Scheduled data is missing ({{ $value }})"
          description: >-
            Scheduled runs failed, were cancelled or missed, are overdue, or are blocked by such a run. `prime problems`
            shows the causes and repair commands. The alert resolves once every run has succeeded or been dismissed.
          runbook: docs/reference/metrics.md#alerts
      - alert: PrimeWorkWaits
        expr: max without (instance, pod) (prime_instances_ready_age_seconds) > 900
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Tasks or hooks have been waiting for a slot for {{ $value }} s"
          description: >-
            `prime run explain` shows what a run is waiting for. Add agents, raise `--slots`, or enlarge the pool.
          runbook: docs/reference/metrics.md#alerts
      - alert: PrimeNoAgentFits
        expr: max without (instance, pod) (prime_instances_ready{reason="agent"}) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "No agent can run {{ $value }} waiting tasks or hooks"
          description: >-
            No agent has the executor, labels or memory that they require. `prime run explain` shows what is missing.
          runbook: docs/reference/metrics.md#alerts
      - alert: PrimeWorkUnknown
        expr: max without (instance, pod) (prime_instances{state="unknown"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} tasks or hooks are in an unknown state"
          description: >-
            Their agent is lost, and they may still be running. Restart the agent, or confirm that they have stopped and
            set their result with `prime run mark --assume-stopped`.
          runbook: docs/reference/metrics.md#alerts
      - alert: PrimeEndUnproven
        expr: prime_attempts_unproven > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot stop {{ $value }} attempts"
          description: >-
            `prime run explain` on that agent shows why. Stop the processes or the container manually.
          runbook: docs/reference/metrics.md#alerts
      - alert: PrimeWorkBlocked
        expr: max without (instance, pod) (max_over_time(prime_instances_blocked[5m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} tasks or hooks cannot start"
          description: >-
            A secret or its decryption key is missing, or a Kubernetes quota is exhausted. `prime run explain` shows
            which. After `prime secret set`, work resumes immediately, and the alert resolves five minutes later.
          runbook: docs/reference/metrics.md#alerts
      - alert: PrimeEngineAway
        expr: prime_executor_ready == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.executor }} engine on {{ $labels.instance }} has never responded, or rejects the agent"
          description: >-
            Start the engine, renew the agent's credentials for it, or remove the executor from `--executors`.
          runbook: docs/reference/metrics.md#alerts
      - alert: PrimeEngineErrors
        expr: increase(prime_executor_errors_total[10m]) > 5
        labels: {severity: warning}
        annotations:
          summary: "The {{ $labels.executor }} engine on {{ $labels.instance }} is not responding"
          description: >-
            The agent is still waiting for its tasks on this engine. Check that the engine is running (`docker info`),
            and read its log.
          runbook: docs/reference/metrics.md#alerts
      - alert: PrimeDatabaseAway
        expr: min without (instance, pod) (prime_mirror_up) == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Finished runs are not being copied to the database"
          description: >-
            `prime cluster status` shows the error. Runs are not affected. When the database is available again, it
            receives all missing runs.
          runbook: docs/reference/metrics.md#alerts
      - alert: PrimeNotificationsWait
        expr: max without (instance, pod) (prime_event_endpoints_failing) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "Notifications to {{ $value }} endpoints are failing"
          description: >-
            `prime event list` shows the endpoints and their errors.
          runbook: docs/reference/metrics.md#alerts
      - alert: PrimeNotificationsLost
        expr: max without (instance, pod) (increase(prime_events_given_up_total[1h])) > 0
        labels: {severity: warning}
        annotations:
          summary: "prime gave up delivering some notifications"
          description: >-
            Fix the endpoint, then run `prime event retry`.
          runbook: docs/reference/metrics.md#alerts
      - alert: PrimeArchiveAway
        expr: prime_log_archive_backlog > 0 and increase(prime_log_archive_failures_total[30m]) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "Task output on {{ $labels.instance }} is not being archived"
          description: >-
            See the agent's log for the error. The agent keeps retrying, and the output stays on its disk until it is
            archived.
          runbook: docs/reference/metrics.md#alerts
      - alert: PrimeBackupOld
        expr: min without (instance, pod) (prime_backup_age_seconds) > 2 * max without (instance, pod) (prime_backup_interval_seconds) + 600
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "No backup has succeeded for {{ $value | humanizeDuration }}"
          description: >-
            A restore would lose all changes since then. `prime cluster status` shows the last backup and the cause.
            Runs are not affected.
          runbook: docs/backup.md#when-a-backup-fails
      - alert: PrimeBackupFailing
        expr: max without (instance, pod) (prime_backup_failing) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Backups are failing ({{ $labels.cause }})"
          description: >-
            `prime cluster status` shows the error. Runs are not affected, and the leader keeps trying.
          runbook: docs/backup.md#when-a-backup-fails
      - alert: PrimeErrors
        expr: increase(prime_http_errors_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is returning internal server errors"
          description: >-
            This is a bug in prime; please report it. To find the error, search the agent's log for the request ID that
            the client received.
          runbook: docs/reference/metrics.md#alerts
      - alert: PrimeWrongTokens
        expr: increase(prime_http_limited_total{limit="tries"}[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is receiving many invalid tokens"
          description: >-
            To find the clients' addresses, search the access log for `status` 401 and 429.
          runbook: docs/reference/metrics.md#alerts
      - alert: PrimeFewDescriptors
        expr: process_open_fds{job="prime"} / process_max_fds > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is running out of file descriptors"
          description: >-
            Raise `LimitNOFILE`, and restrict access to the `--bind` port with a firewall.
          runbook: docs/reference/metrics.md#alerts
