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
          summary: "No agent of the cluster responds"
          description: >-
            Either all agents have stopped, and then no job runs and no notification is sent, or Prometheus cannot read
            their metrics. Its page of targets has the error, such as an expired token. Start the agents with their data
            directories. If their disks are lost, see backup.md. If you have retired the cluster, silence this for a day.
          runbook: docs/reference/metrics.md#alerts
      - alert: PrimeNoLeader
        expr: max without (instance, pod) (prime_raft_leader) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "The cluster has no leader, so it accepts and starts no runs"
          description: >-
            More than half of the voters must reach each other on their `--bind` ports. Start the agents that are down;
            `prime cluster status` on any agent shows which ones it can reach. If most of the voters are lost
            permanently, continue with the remaining ones: `prime cluster recover`. Running work is stopped when its
            lease ends, after two minutes by default.
          runbook: docs/reference/metrics.md#alerts
      - alert: PrimeTablesDiffer
        expr: max without (instance, pod) (prime_proposals_held) > 0
        labels: {severity: critical}
        annotations:
          summary: "The agents' run tables differ, so the cluster accepts nothing"
          description: >-
            Start the agents that are down. Once a majority has the same table, the leader continues automatically.
            Otherwise see "When tables differ" in troubleshooting.md.
          runbook: docs/reference/metrics.md#alerts
      - alert: PrimeAgentDown
        expr: up{job="prime"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not respond"
          description: >-
            Check its host and the end of its log, then start it again with the same data directory. If it hung, the
            log of the new start says so. Other agents take over its work when its lease has ended, after two minutes by
            default. If it cannot return, start another agent first, then remove this one with `prime cluster leave`.
          runbook: docs/reference/metrics.md#alerts
      - alert: PrimeAgentNotReady
        expr: prime_agent_ready == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} accepts no work"
          description: >-
            `GET /readyz` shows the reason: it cannot reach a leader, its disk is full, its only engine refuses it, or it
            is still starting.
          runbook: docs/reference/metrics.md#alerts
      - alert: PrimeAgentLost
        expr: max without (instance, pod) (prime_agents{state="lost"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} agents are lost"
          description: >-
            `prime cluster status` lists them. Start them again, or start others and then remove these with `prime cluster leave`. After an
            hour the leader removes them itself.
          runbook: docs/reference/metrics.md#alerts
      - alert: PrimeNoSpareVoter
        expr: prime_raft_voters_silent > 0 and prime_raft_voters - prime_raft_voters_silent <= floor(prime_raft_voters / 2) + 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "If one more voter fails, the cluster stops"
          description: >-
            Start the agents that are down, or add a new one with `--join`. A standby receives the vote of an agent
            that is gone.
          runbook: docs/reference/metrics.md#alerts
      - alert: PrimeLeaderChanges
        expr: max without (instance, pod) (increase(prime_raft_leader_changes_total[15m])) > 4
        labels: {severity: warning}
        annotations:
          summary: "The leader changes too often"
          description: >-
            Possible causes are hosts that stall for 0.3 s, slow disks, and packet loss. Check PrimeAgentSlow,
            PrimeDiskSlow and the network between the hosts, or raise the setting election-time.
          runbook: docs/reference/metrics.md#alerts
      - alert: PrimeAgentSlow
        expr: histogram_quantile(0.99, rate(prime_loop_delay_seconds_bucket[5m])) > 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} sends its heartbeats late"
          description: >-
            The host has too little CPU for its work. Lower `--slots`, or limit the CPU of tasks.
          runbook: docs/reference/metrics.md#alerts
      - alert: PrimeAgentStalls
        expr: max_over_time(prime_loop_longest_turn_seconds[10m]) > 0.3
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} stalls again and again"
          description: >-
            A stall of 0.3 s on the leader can cause an election. Check the host for swapping and CPU throttling.
          runbook: docs/reference/metrics.md#alerts
      - alert: PrimeDiskSlow
        expr: histogram_quantile(0.99, rate(prime_raft_fsync_duration_seconds_bucket[5m])) > 0.25
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} is slow"
          description: >-
            Every accepted request waits for a majority of disks. Move `--data-dir` to a disk that tasks do not use.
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
          summary: "{{ $labels.instance }} is {{ $value }} entries behind"
          description: >-
            It shows an old state. Check its CPU, its disk, and its connection to the other agents.
          runbook: docs/reference/metrics.md#alerts
      - alert: PrimeClockOff
        expr: abs(prime_clock_ahead_seconds) > 5
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The clock of agent {{ $labels.agent }} is off by {{ $value }} s"
          description: >-
            Correct the clock and enable NTP on the host. The cluster ignores clocks that are off by more than 30
            seconds.
          runbook: docs/reference/metrics.md#alerts
      - alert: PrimeClockJumped
        expr: prime_clock_jump_seconds != 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The clocks of the voters have jumped by {{ $value }} s"
          description: >-
            The cluster accepts the new time five minutes after the jump. If it is wrong, correct the clocks before
            that.
          runbook: docs/reference/metrics.md#alerts
      - alert: PrimeTimeAhead
        expr: prime_table_time_ahead_seconds > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "The time of the run table is {{ $value }} s ahead"
          description: >-
            Schedules, retries and time-outs wait. Check the clocks of the hosts, then run `prime cluster clock
            --accept`.
          runbook: docs/reference/metrics.md#alerts
      - alert: PrimeDiskFull
        expr: prime_disk_free_bytes / prime_disk_size_bytes < 0.1 or prime_disk_free_inodes / prime_disk_inodes < 0.1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} is nearly full"
          description: >-
            Free some space or inodes. When the disk is full, work waits and output is lost. docs/install.md says what
            prime stores there and for how long.
          runbook: docs/reference/metrics.md#alerts
      - alert: PrimeCertificateEnds
        expr: prime_certificate_left_seconds < 7 * 86400
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The certificate of {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          description: >-
            Replace the files of `--tls-cert` and `--tls-key`; the agent uses them at once. After the certificate
            expires, clients and Prometheus refuse to connect, but the agent continues its work.
          runbook: docs/reference/metrics.md#alerts
      - alert: PrimeLimitNear
        expr: max without (instance, pod) (prime_table_bytes / prime_table_limit_bytes or prime_table_rows{kind!="finished"} / prime_table_rows_limit) > 0.8
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The run table is nearly full"
          description: >-
            Beyond its limit, requests are refused with HTTP 429. `prime cluster limits` shows the usage and changes
            the limits.
          runbook: docs/reference/metrics.md#alerts
      - alert: PrimeTicksWait
        expr: min without (instance, pod) (prime_schedule_lag_seconds) > 300
        labels: {severity: critical}
        annotations:
          summary: "A schedule has waited for its run for {{ $value | humanizeDuration }}"
          description: >-
            `prime schedule list --due 0s` shows the schedules that wait. If PrimeLimitNear fires too, the run table is
            full. Otherwise the leader's log has the reason, in lines with "tick".
          runbook: docs/reference/metrics.md#alerts
      - alert: PrimeTicksMissed
        expr: max without (instance, pod) (increase(prime_ticks_missed_total{reason=~"outage|late|invalid"}[15m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "Ticks of schedules got no run ({{ $labels.reason }})"
          description: >-
            After an outage, jobs without `catch_up` run for their latest tick only. `prime problems` shows the ticks
            that are still needed, and `prime repair` runs them.
          runbook: docs/reference/metrics.md#alerts
      - alert: PrimeTicksOpen
        expr: sum without (kind) (max without (instance, pod) (prime_ticks_open)) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Ticks lack their data ({{ $value }})"
          description: >-
            They have failed, were cancelled or missed, are overdue, or wait for such a tick. `prime problems` shows the
            causes and the commands that repair them. The alert ends when each tick has succeeded or was dismissed.
          runbook: docs/reference/metrics.md#alerts
      - alert: PrimeWorkWaits
        expr: max without (instance, pod) (prime_instances_ready_age_seconds) > 900
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "Instances have waited for a slot for {{ $value }} s"
          description: >-
            `prime run explain` shows what a run waits for. Add agents, raise `--slots`, or enlarge the pool.
          runbook: docs/reference/metrics.md#alerts
      - alert: PrimeNoAgentFits
        expr: max without (instance, pod) (prime_instances_ready{reason="agent"}) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "No agent can run {{ $value }} waiting tasks or hooks"
          description: >-
            No agent has the executor, labels or memory that they require. `prime run explain` names these.
          runbook: docs/reference/metrics.md#alerts
      - alert: PrimeWorkUnknown
        expr: max without (instance, pod) (prime_instances{state="unknown"}) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} tasks or hooks are in an unknown state"
          description: >-
            Their agent is lost, and they may still run. Start the agent again. Or make sure that the work has ended
            and set its result with `prime run mark --assume-stopped`.
          runbook: docs/reference/metrics.md#alerts
      - alert: PrimeEndUnproven
        expr: prime_attempts_unproven > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot end {{ $value }} attempts"
          description: >-
            `prime run explain` on that agent shows the reason. End the processes or the container manually.
          runbook: docs/reference/metrics.md#alerts
      - alert: PrimeWorkBlocked
        expr: max without (instance, pod) (max_over_time(prime_instances_blocked[5m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} tasks or hooks cannot start"
          description: >-
            A secret or the key that decrypts it is missing, or a Kubernetes quota is used up. `prime run explain` shows
            which. After `prime secret set` the work continues at once, and the alert ends five minutes later.
          runbook: docs/reference/metrics.md#alerts
      - alert: PrimeEngineAway
        expr: prime_executor_ready == 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The engine for {{ $labels.executor }} on {{ $labels.instance }} has never responded, or refuses the agent"
          description: >-
            Start the engine, renew the agent's credentials for it, or remove the executor from `--executors`.
          runbook: docs/reference/metrics.md#alerts
      - alert: PrimeEngineErrors
        expr: increase(prime_executor_errors_total[10m]) > 5
        labels: {severity: warning}
        annotations:
          summary: "The engine for {{ $labels.executor }} on {{ $labels.instance }} does not respond"
          description: >-
            The agent keeps waiting for the work on this engine. Check that the engine runs (`docker info`), and its
            log.
          runbook: docs/reference/metrics.md#alerts
      - alert: PrimeDatabaseAway
        expr: min without (instance, pod) (prime_mirror_up) == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Finished runs are not copied to the database"
          description: >-
            `prime cluster status` shows the error. Runs are not affected. When the database is available again, it
            receives all missing runs.
          runbook: docs/reference/metrics.md#alerts
      - alert: PrimeNotificationsWait
        expr: max without (instance, pod) (prime_event_endpoints_failing) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "{{ $value }} endpoints do not accept notifications"
          description: >-
            `prime event list` shows the endpoints and their errors.
          runbook: docs/reference/metrics.md#alerts
      - alert: PrimeNotificationsLost
        expr: max without (instance, pod) (increase(prime_events_given_up_total[1h])) > 0
        labels: {severity: warning}
        annotations:
          summary: "Notifications could not be delivered, and prime has given up"
          description: >-
            Repair the endpoint, then run `prime event retry`.
          runbook: docs/reference/metrics.md#alerts
      - alert: PrimeArchiveAway
        expr: prime_log_archive_backlog > 0 and increase(prime_log_archive_failures_total[30m]) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "Output of {{ $labels.instance }} is not archived"
          description: >-
            The agent's log has the error. The agent keeps trying, and the output stays on its disk until it is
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
          summary: "Backups fail ({{ $labels.cause }})"
          description: >-
            `prime cluster status` shows the error. Runs are not affected, and the leader keeps trying.
          runbook: docs/backup.md#when-a-backup-fails
      - alert: PrimeErrors
        expr: increase(prime_http_errors_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} answers requests with internal errors"
          description: >-
            This is a bug in prime. The agent's log has the error under the request id that the client received. Please
            report it.
          runbook: docs/reference/metrics.md#alerts
      - alert: PrimeWrongTokens
        expr: increase(prime_http_limited_total{limit="tries"}[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} receives many wrong tokens"
          description: >-
            The access log has the clients' addresses, in lines with `status` 401 and 429.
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
