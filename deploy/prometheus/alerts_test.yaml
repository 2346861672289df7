# Each cluster is named after the only alert that fires in it. In the cluster `well` no alert fires, although every value is
# right at its threshold. Run these tests after a change: promtool test rules alerts_test.yaml
rule_files: [alerts.yaml]
evaluation_interval: 1m
tests:
  - interval: 1m
    input_series:
      - {series: 'prime_agent_info{cluster="well"}', values: 1+0x120}
      - {series: 'prime_raft_leader{cluster="well",instance="a",pod="prime-0"}', values: 1+0x120}
      - {series: 'prime_raft_leader{cluster="well",instance="b",pod="prime-1"}', values: 0+0x120}
      - {series: 'prime_proposals_held{cluster="well"}', values: 0+0x120}
      - {series: 'up{cluster="well",job="prime"}', values: 1+0x120}
      - {series: 'prime_agent_ready{cluster="well"}', values: 1+0x120}
      - {series: 'prime_agents{cluster="well",state="lost"}', values: 0+0x120}
      - {series: 'prime_agents{cluster="well",state="alive"}', values: 5+0x120}
      - {series: 'prime_raft_voters{cluster="well"}', values: 5+0x120}
      - {series: 'prime_raft_voters_silent{cluster="well"}', values: 1+0x120}
      - {series: 'prime_raft_leader_changes_total{cluster="well"}', values: 3+0x120}
      - {series: 'prime_loop_longest_turn_seconds{cluster="well"}', values: 0.02+0x30 2 2 0.02+0x87}  # a single stall
      - {series: 'prime_loop_delay_seconds_bucket{cluster="well",le="0.1"}', values: 0+100x120}
      - {series: 'prime_loop_delay_seconds_bucket{cluster="well",le="+Inf"}', values: 0+100x120}
      - {series: 'prime_raft_fsync_duration_seconds_bucket{cluster="well",le="0.25"}', values: 0+100x120}
      - {series: 'prime_raft_fsync_duration_seconds_bucket{cluster="well",le="+Inf"}', values: 0+100x120}
      - {series: 'prime_raft_commit_duration_seconds_bucket{cluster="well",le="0.5"}', values: 0+100x120}
      - {series: 'prime_raft_commit_duration_seconds_bucket{cluster="well",le="+Inf"}', values: 0+100x120}
      - {series: 'prime_raft_committed_index{cluster="well"}', values: 20000+0x120}
      - {series: 'prime_raft_applied_index{cluster="well"}', values: 10000+0x120}
      - {series: 'prime_clock_ahead_seconds{cluster="well",agent="a"}', values: 5+0x120}
      - {series: 'prime_clock_jump_seconds{cluster="well"}', values: 0+0x120}
      - {series: 'prime_table_time_ahead_seconds{cluster="well"}', values: 0+0x120}
      - {series: 'prime_disk_free_bytes{cluster="well"}', values: 10+0x120}
      - {series: 'prime_disk_size_bytes{cluster="well"}', values: 100+0x120}
      - {series: 'prime_storage_used_ratio{cluster="well",limit="disk"}', values: 0.8+0x120}
      - {series: 'prime_certificate_left_seconds{cluster="well"}', values: 604800+0x120}
      - {series: 'prime_table_bytes{cluster="well"}', values: 80+0x120}
      - {series: 'prime_table_limit_bytes{cluster="well"}', values: 100+0x120}
      - {series: 'prime_table_rows{cluster="well",kind="runs"}', values: 80+0x120}
      - {series: 'prime_table_rows_limit{cluster="well",kind="runs"}', values: 100+0x120}
      - {series: 'prime_table_rows{cluster="well",kind="finished"}', values: 100+0x120}
      - {series: 'prime_table_rows_limit{cluster="well",kind="finished"}', values: 100+0x120}
      - {series: 'prime_schedule_lag_seconds{cluster="well"}', values: 300+0x120}
      - {series: 'prime_ticks_missed_total{cluster="well",reason="late"}', values: 7+0x120}
      - {series: 'prime_ticks_missed_total{cluster="well",reason="disabled"}', values: 0+9x120}
      - {series: 'prime_ticks_open{cluster="well",kind="failed"}', values: 0x110 1x10}
      - {series: 'prime_ticks_stale{cluster="well"}', values: 9+0x120}
      - {series: 'prime_instances_ready_age_seconds{cluster="well"}', values: 900+0x120}
      - {series: 'prime_instances_ready{cluster="well",reason="agent"}', values: 0+0x120}
      - {series: 'prime_instances_ready{cluster="well",reason="slot"}', values: 9+0x120}
      - {series: 'prime_instances{cluster="well",state="unknown"}', values: 0+0x120}
      - {series: 'prime_instances{cluster="well",state="running"}', values: 9+0x120}
      - {series: 'prime_attempts_unproven{cluster="well"}', values: 0+0x120}
      - {series: 'prime_instances_blocked{cluster="well"}', values: 1x110 0x10}
      - {series: 'prime_executor_ready{cluster="well",executor="docker"}', values: 1+0x120}
      - {series: 'prime_executor_errors_total{cluster="well",executor="docker"}', values: 7+0x120}
      - {series: 'prime_mirror_up{cluster="well"}', values: 1+0x120}
      - {series: 'prime_event_endpoints_failing{cluster="well"}', values: 0+0x120}
      - {series: 'prime_events_given_up_total{cluster="well"}', values: 7+0x120}
      - {series: 'prime_log_archive_backlog{cluster="well"}', values: 9+0x120}
      - {series: 'prime_log_archive_failures_total{cluster="well"}', values: 7+0x120}
      - {series: 'prime_backup_age_seconds{cluster="well",instance="a"}', values: 7800+0x120}
      - {series: 'prime_backup_age_seconds{cluster="well",instance="b"}', values: 99999+0x120}  # it has no contact
      - {series: 'prime_backup_interval_seconds{cluster="well"}', values: 3600+0x120}
      - {series: 'prime_backup_failing{cluster="well",cause="store_full"}', values: 0x110 1x10}
      - {series: 'prime_http_errors_total{cluster="well"}', values: 7+0x120}
      - {series: 'prime_http_limited_total{cluster="well",limit="tries"}', values: 7+0x120}
      - {series: 'prime_http_limited_total{cluster="well",limit="rate"}', values: 0+9x120}
      - {series: 'process_open_fds{cluster="well",job="prime"}', values: 80+0x120}
      - {series: 'process_max_fds{cluster="well",job="prime"}', values: 100+0x120}
      - {series: 'up{cluster="PrimeClusterDown",job="prime"}', values: 1+0x20 stale}  # its pods are gone
      - {series: 'prime_raft_leader{cluster="PrimeNoLeader"}', values: 0+0x120}
      - {series: 'prime_proposals_held{cluster="PrimeTablesDiffer"}', values: 1+0x120}
      - {series: 'up{cluster="PrimeAgentDown",job="prime"}', values: 0+0x120}
      - {series: 'up{cluster="PrimeAgentDown",job="prime",instance="b"}', values: 1+0x120}
      - {series: 'prime_agent_ready{cluster="PrimeAgentNotReady"}', values: 0+0x120}
      - {series: 'prime_agents{cluster="PrimeAgentLost",state="lost"}', values: 1+0x120}
      - {series: 'prime_raft_voters{cluster="PrimeNoSpareVoter"}', values: 3+0x120}
      - {series: 'prime_raft_voters_silent{cluster="PrimeNoSpareVoter"}', values: 1+0x120}
      - {series: 'prime_raft_leader_changes_total{cluster="PrimeLeaderChanges"}', values: 0+1x120}
      - {series: 'prime_loop_delay_seconds_bucket{cluster="PrimeAgentSlow",le="0.1"}', values: 0+98x120}
      - {series: 'prime_loop_delay_seconds_bucket{cluster="PrimeAgentSlow",le="0.3"}', values: 0+100x120}
      - {series: 'prime_loop_delay_seconds_bucket{cluster="PrimeAgentSlow",le="+Inf"}', values: 0+100x120}
      - {series: 'prime_loop_longest_turn_seconds{cluster="PrimeAgentStalls"}', values: 0.4+0x120}
      - {series: 'prime_raft_fsync_duration_seconds_bucket{cluster="PrimeDiskSlow",le="0.25"}', values: 0+98x120}
      - {series: 'prime_raft_fsync_duration_seconds_bucket{cluster="PrimeDiskSlow",le="0.5"}', values: 0+100x120}
      - {series: 'prime_raft_fsync_duration_seconds_bucket{cluster="PrimeDiskSlow",le="+Inf"}', values: 0+100x120}
      - {series: 'prime_raft_commit_duration_seconds_bucket{cluster="PrimeCommitSlow",le="0.5"}', values: 0+98x120}
      - {series: 'prime_raft_commit_duration_seconds_bucket{cluster="PrimeCommitSlow",le="1"}', values: 0+100x120}
      - {series: 'prime_raft_commit_duration_seconds_bucket{cluster="PrimeCommitSlow",le="+Inf"}', values: 0+100x120}
      - {series: 'prime_raft_committed_index{cluster="PrimeAgentBehind"}', values: 20001+0x120}
      - {series: 'prime_raft_applied_index{cluster="PrimeAgentBehind"}', values: 10000+0x120}
      - {series: 'prime_clock_ahead_seconds{cluster="PrimeClockOff",agent="a"}', values: -6+0x120}
      - {series: 'prime_clock_jump_seconds{cluster="PrimeClockJumped"}', values: -31+0x120}
      - {series: 'prime_table_time_ahead_seconds{cluster="PrimeTimeAhead"}', values: 91+0x120}
      - {series: 'prime_disk_free_bytes{cluster="PrimeDiskFull"}', values: 9+0x120}
      - {series: 'prime_disk_size_bytes{cluster="PrimeDiskFull"}', values: 100+0x120}
      - {series: 'prime_storage_used_ratio{cluster="PrimeEvictionNear",limit="values_max"}', values: 0.81+0x120}
      - {series: 'prime_certificate_left_seconds{cluster="PrimeCertificateEnds"}', values: 604799+0x120}
      - {series: 'prime_table_rows{cluster="PrimeLimitNear",kind="runs"}', values: 81+0x120}
      - {series: 'prime_table_rows_limit{cluster="PrimeLimitNear",kind="runs"}', values: 100+0x120}
      - {series: 'prime_schedule_lag_seconds{cluster="PrimeTicksWait"}', values: 301+0x120}
      - {series: 'prime_ticks_missed_total{cluster="PrimeTicksMissed",reason="outage"}', values: 0x110 1x10}
      - {series: 'prime_ticks_open{cluster="PrimeTicksOpen",kind="failed"}', values: 2+0x120}
      - {series: 'prime_instances_ready_age_seconds{cluster="PrimeWorkWaits"}', values: 901+0x120}
      - {series: 'prime_instances_ready{cluster="PrimeNoAgentFits",reason="agent"}', values: 1+0x120}
      - {series: 'prime_instances{cluster="PrimeWorkUnknown",state="unknown"}', values: 1+0x120}
      - {series: 'prime_attempts_unproven{cluster="PrimeEndUnproven"}', values: 1+0x120}
      - {series: 'prime_instances_blocked{cluster="PrimeWorkBlocked"}', values: 1x118 0x2}
      - {series: 'prime_executor_ready{cluster="PrimeEngineAway",executor="docker"}', values: 0+0x120}
      - {series: 'prime_executor_errors_total{cluster="PrimeEngineErrors",executor="docker"}', values: 0+1x120}
      - {series: 'prime_mirror_up{cluster="PrimeDatabaseAway"}', values: 0+0x120}
      - {series: 'prime_event_endpoints_failing{cluster="PrimeNotificationsWait"}', values: 1+0x120}
      - {series: 'prime_events_given_up_total{cluster="PrimeNotificationsLost"}', values: 0x110 1x10}
      - {series: 'prime_log_archive_backlog{cluster="PrimeArchiveAway"}', values: 1+0x120}
      - {series: 'prime_log_archive_failures_total{cluster="PrimeArchiveAway"}', values: 0+1x120}
      - {series: 'prime_backup_age_seconds{cluster="PrimeBackupOld"}', values: 7801+0x120}
      - {series: 'prime_backup_interval_seconds{cluster="PrimeBackupOld"}', values: 3600+0x120}
      - {series: 'prime_backup_failing{cluster="PrimeBackupFailing",cause="store_full"}', values: 1+0x120}
      - {series: 'prime_http_errors_total{cluster="PrimeErrors"}', values: 0x110 1x10}
      - {series: 'prime_http_limited_total{cluster="PrimeWrongTokens",limit="tries"}', values: 0x115 1x5}
      - {series: 'process_open_fds{cluster="PrimeFewDescriptors",job="prime"}', values: 81+0x120}
      - {series: 'process_max_fds{cluster="PrimeFewDescriptors",job="prime"}', values: 100+0x120}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 2h
        exp_samples:
          - {labels: '{alertname="PrimeClusterDown", cluster="PrimeClusterDown"}', value: 1}
          - {labels: '{alertname="PrimeNoLeader", cluster="PrimeNoLeader"}', value: 1}
          - {labels: '{alertname="PrimeTablesDiffer", cluster="PrimeTablesDiffer"}', value: 1}
          - {labels: '{alertname="PrimeAgentDown", cluster="PrimeAgentDown"}', value: 1}
          - {labels: '{alertname="PrimeAgentNotReady", cluster="PrimeAgentNotReady"}', value: 1}
          - {labels: '{alertname="PrimeAgentLost", cluster="PrimeAgentLost"}', value: 1}
          - {labels: '{alertname="PrimeNoSpareVoter", cluster="PrimeNoSpareVoter"}', value: 1}
          - {labels: '{alertname="PrimeLeaderChanges", cluster="PrimeLeaderChanges"}', value: 1}
          - {labels: '{alertname="PrimeAgentSlow", cluster="PrimeAgentSlow"}', value: 1}
          - {labels: '{alertname="PrimeAgentStalls", cluster="PrimeAgentStalls"}', value: 1}
          - {labels: '{alertname="PrimeDiskSlow", cluster="PrimeDiskSlow"}', value: 1}
          - {labels: '{alertname="PrimeCommitSlow", cluster="PrimeCommitSlow"}', value: 1}
          - {labels: '{alertname="PrimeAgentBehind", cluster="PrimeAgentBehind"}', value: 1}
          - {labels: '{alertname="PrimeClockOff", cluster="PrimeClockOff"}', value: 1}
          - {labels: '{alertname="PrimeClockJumped", cluster="PrimeClockJumped"}', value: 1}
          - {labels: '{alertname="PrimeTimeAhead", cluster="PrimeTimeAhead"}', value: 1}
          - {labels: '{alertname="PrimeDiskFull", cluster="PrimeDiskFull"}', value: 1}
          - {labels: '{alertname="PrimeEvictionNear", cluster="PrimeEvictionNear"}', value: 1}
          - {labels: '{alertname="PrimeCertificateEnds", cluster="PrimeCertificateEnds"}', value: 1}
          - {labels: '{alertname="PrimeLimitNear", cluster="PrimeLimitNear"}', value: 1}
          - {labels: '{alertname="PrimeTicksWait", cluster="PrimeTicksWait"}', value: 1}
          - {labels: '{alertname="PrimeTicksMissed", cluster="PrimeTicksMissed"}', value: 1}
          - {labels: '{alertname="PrimeTicksOpen", cluster="PrimeTicksOpen"}', value: 1}
          - {labels: '{alertname="PrimeWorkWaits", cluster="PrimeWorkWaits"}', value: 1}
          - {labels: '{alertname="PrimeNoAgentFits", cluster="PrimeNoAgentFits"}', value: 1}
          - {labels: '{alertname="PrimeWorkUnknown", cluster="PrimeWorkUnknown"}', value: 1}
          - {labels: '{alertname="PrimeEndUnproven", cluster="PrimeEndUnproven"}', value: 1}
          - {labels: '{alertname="PrimeWorkBlocked", cluster="PrimeWorkBlocked"}', value: 1}
          - {labels: '{alertname="PrimeEngineAway", cluster="PrimeEngineAway"}', value: 1}
          - {labels: '{alertname="PrimeEngineErrors", cluster="PrimeEngineErrors"}', value: 1}
          - {labels: '{alertname="PrimeDatabaseAway", cluster="PrimeDatabaseAway"}', value: 1}
          - {labels: '{alertname="PrimeNotificationsWait", cluster="PrimeNotificationsWait"}', value: 1}
          - {labels: '{alertname="PrimeNotificationsLost", cluster="PrimeNotificationsLost"}', value: 1}
          - {labels: '{alertname="PrimeArchiveAway", cluster="PrimeArchiveAway"}', value: 1}
          - {labels: '{alertname="PrimeBackupOld", cluster="PrimeBackupOld"}', value: 1}
          - {labels: '{alertname="PrimeBackupFailing", cluster="PrimeBackupFailing"}', value: 1}
          - {labels: '{alertname="PrimeErrors", cluster="PrimeErrors"}', value: 1}
          - {labels: '{alertname="PrimeWrongTokens", cluster="PrimeWrongTokens"}', value: 1}
          - {labels: '{alertname="PrimeFewDescriptors", cluster="PrimeFewDescriptors"}', value: 1}
  - name: a total outage is one critical alert, and a short restart of all agents is none
    interval: 1m
    input_series:
      - {series: 'up{cluster="main",job="prime",instance="a"}', values: 1x9 0 0 1x8 0x20}
      - {series: 'up{cluster="main",job="prime",instance="b"}', values: 1x9 0 0 1x8 0x20}
      - {series: 'prime_agent_info{cluster="main",instance="a"}', values: 1x9 stale _ 1x8 stale}
    promql_expr_test:
      - expr: max_over_time(ALERTS{severity="critical",alertstate="firing"}[20m])
        eval_time: 20m
        exp_samples: []
      - expr: count by (alertname, cluster) (ALERTS{severity="critical",alertstate="firing"})
        eval_time: 25m
        exp_samples:
          - {labels: '{alertname="PrimeClusterDown", cluster="main"}', value: 1}
  - name: a Prometheus that has never seen an agent reports an outage
    interval: 1m
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 5m
        exp_samples:
          - {labels: '{alertname="PrimeClusterDown"}', value: 1}
