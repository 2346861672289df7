# Each cluster is named after the only alert that fires in it. In the `well` cluster, every problem is still too new.
rule_files: [problem-alerts.yaml]
evaluation_interval: 1m
tests:
  - interval: 1m
    input_series:
      - {series: 'prime_ticks_stale{cluster="well"}', values: 0+0x100 1+0x299}
      - {series: 'prime_ticks_stale{cluster="PrimeTicksStale"}', values: 1+0x400}
      - {series: 'prime_problems{cluster="well",kind="outdated_models"}', values: 0+0x100 1+0x299}
      - {series: 'prime_problems{cluster="PrimeModelsOutdated",kind="outdated_models"}', values: 1+0x400}
      - {series: 'prime_problems{cluster="well",kind="uncovered"}', values: 0+0x390 1+0x9}
      - {series: 'prime_problems{cluster="PrimeDataGaps",kind="uncovered"}', values: 1+0x400}
      - {series: 'prime_problems{cluster="well",kind="doubtful"}', values: 0+0x390 1+0x9}
      - {series: 'prime_problems{cluster="PrimeRowCountsLow",kind="doubtful"}', values: 1+0x400}
      - {series: 'prime_problems{cluster="well",kind="failing_jobs"}', values: 0+0x390 1+0x9}
      - {series: 'prime_problems{cluster="PrimeJobsFailing",kind="failing_jobs"}', values: 1+0x400}
      - {series: 'prime_watcher_blocked_seconds{cluster="well",project="p",job_name="load"}', values: 0+0x345 0+60x54}
      - {series: 'prime_watcher_blocked_seconds{cluster="PrimeWatcherBlocked",project="p",job_name="load"}', values: 0+60x400}
      - {series: 'prime_problems{cluster="well",kind="failed_events"}', values: 0+0x390 1+0x9}
      - {series: 'prime_problems{cluster="PrimeEventRunsFailed",kind="failed_events"}', values: 1+0x400}
      - {series: 'prime_problems{cluster="well",kind="exposed_keys"}', values: 0+0x390 1+0x9}
      - {series: 'prime_problems{cluster="PrimeKeysExposed",kind="exposed_keys"}', values: 1+0x400}
      - {series: 'prime_problems{cluster="well",kind="deadlocks"}', values: 0+0x390 1+0x9}
      - {series: 'prime_problems{cluster="PrimeTasksDeadlocked",kind="deadlocks"}', values: 1+0x400}
      - {series: 'prime_problems{cluster="well",kind="failed_callbacks"}', values: 0+0x390 1+0x9}
      - {series: 'prime_problems{cluster="PrimeCallbacksFailed",kind="failed_callbacks"}', values: 1+0x400}
      - {series: 'prime_problems{cluster="well",kind="undelivered_alerts"}', values: 0+0x390 1+0x9}
      - {series: 'prime_problems{cluster="PrimeAlertsUndelivered",kind="undelivered_alerts"}', values: 1+0x400}
      - {series: 'prime_problems{cluster="well",kind="ending_schedules"}', values: 0+0x390 1+0x9}
      - {series: 'prime_problems{cluster="PrimeSchedulesEnding",kind="ending_schedules"}', values: 1+0x400}
      - {series: 'prime_problems{cluster="well",kind="notes"}', values: 0+0x390 1+0x9}
      - {series: 'prime_problems{cluster="PrimeJobsStranded",kind="notes"}', values: 1+0x400}
    promql_expr_test:
      - expr: count by (alertname, cluster) (ALERTS{alertstate="firing"})
        eval_time: 400m
        exp_samples:
          - {labels: '{alertname="PrimeTicksStale",cluster="PrimeTicksStale"}', value: 1}
          - {labels: '{alertname="PrimeModelsOutdated",cluster="PrimeModelsOutdated"}', value: 1}
          - {labels: '{alertname="PrimeDataGaps",cluster="PrimeDataGaps"}', value: 1}
          - {labels: '{alertname="PrimeRowCountsLow",cluster="PrimeRowCountsLow"}', value: 1}
          - {labels: '{alertname="PrimeJobsFailing",cluster="PrimeJobsFailing"}', value: 1}
          - {labels: '{alertname="PrimeWatcherBlocked",cluster="PrimeWatcherBlocked"}', value: 1}
          - {labels: '{alertname="PrimeEventRunsFailed",cluster="PrimeEventRunsFailed"}', value: 1}
          - {labels: '{alertname="PrimeKeysExposed",cluster="PrimeKeysExposed"}', value: 1}
          - {labels: '{alertname="PrimeTasksDeadlocked",cluster="PrimeTasksDeadlocked"}', value: 1}
          - {labels: '{alertname="PrimeCallbacksFailed",cluster="PrimeCallbacksFailed"}', value: 1}
          - {labels: '{alertname="PrimeAlertsUndelivered",cluster="PrimeAlertsUndelivered"}', value: 1}
          - {labels: '{alertname="PrimeSchedulesEnding",cluster="PrimeSchedulesEnding"}', value: 1}
          - {labels: '{alertname="PrimeJobsStranded",cluster="PrimeJobsStranded"}', value: 1}
