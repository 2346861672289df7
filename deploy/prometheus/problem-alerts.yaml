# Warnings for the entries of `prime problems` that PrimeTicksOpen in alerts.yaml does not cover.
# Stale ticks and out-of-date models wait six hours, because automatic repairs and scheduled builds often fix them.
groups:
  - name: prime-problems
    rules:
      - alert: PrimeTicksStale
        expr: max without (instance, pod) (prime_ticks_stale) > 0
        for: 6h
        labels: {severity: warning}
        annotations:
          summary: "Scheduled data is stale ({{ $value }})"
          description: >-
            Inputs or revisions changed after these runs finished. `prime problems` shows the command that reruns them.
          runbook: docs/reference/metrics.md#alerts
      - alert: PrimeModelsOutdated
        expr: max without (instance, pod) (prime_problems{kind="outdated_models"}) > 0
        for: 6h
        labels: {severity: warning}
        annotations:
          summary: "Incremental dbt models are out of date ({{ $value }})"
          description: >-
            They may differ from a full build. `prime problems` shows the command that refreshes them.
          runbook: docs/reference/metrics.md#alerts
      - alert: PrimeDataGaps
        expr: max without (instance, pod) (prime_problems{kind="uncovered"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Jobs have gaps in their data ({{ $value }})"
          description: >-
            No run covered these periods. `prime problems` shows how to backfill or dismiss them.
          runbook: docs/reference/metrics.md#alerts
      - alert: PrimeRowCountsLow
        expr: max without (instance, pod) (prime_problems{kind="doubtful"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Scheduled runs wrote far fewer rows than usual ({{ $value }})"
          description: >-
            Check the source. `prime problems` shows how to reload these days or accept their row counts.
          runbook: docs/reference/metrics.md#alerts
      - alert: PrimeJobsFailing
        expr: max without (instance, pod) (prime_problems{kind="failing_jobs"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Jobs or watchers are not working ({{ $value }})"
          description: >-
            A failing watcher starts no runs for new files or messages. `prime problems` shows the errors.
          runbook: docs/reference/metrics.md#alerts
      - alert: PrimeWatcherBlocked
        expr: max without (instance, pod) (prime_watcher_blocked_seconds) > 3600
        labels: {severity: warning}
        annotations:
          summary: "An event for {{ $labels.project }}/{{ $labels.job_name }} has waited {{ $value | humanizeDuration }} for its run"
          description: >-
            Later files and messages are waiting too. `prime job list --watchers` shows what blocks the watcher, such as a
            full backlog or a failed event.
          runbook: docs/reference/metrics.md#alerts
      - alert: PrimeEventRunsFailed
        expr: max without (instance, pod) (prime_problems{kind="failed_events"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Runs started by triggers or tasks failed ({{ $value }})"
          description: >-
            No schedule will rerun them. `prime problems` shows how to retry or dismiss them.
          runbook: docs/reference/metrics.md#alerts
      - alert: PrimeKeysExposed
        expr: max without (instance, pod) (prime_problems{kind="exposed_keys"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Tasks can read their agent's keys ({{ $value }})"
          description: >-
            Only admins can deploy. `prime problems` names the agents and the fix.
          runbook: docs/reference/metrics.md#alerts
      - alert: PrimeTasksDeadlocked
        expr: max without (instance, pod) (prime_problems{kind="deadlocks"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Waiting tasks hold the memory or pool slots that their child runs need ({{ $value }})"
          description: >-
            They will wait until they time out. `prime problems` shows how to free them.
          runbook: docs/reference/metrics.md#alerts
      - alert: PrimeCallbacksFailed
        expr: max without (instance, pod) (prime_problems{kind="failed_callbacks"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "DAG callbacks failed ({{ $value }})"
          description: >-
            Any alerts that they send may not have arrived. `prime problems` shows the errors.
          runbook: docs/reference/metrics.md#alerts
      - alert: PrimeAlertsUndelivered
        expr: max without (instance, pod) (prime_problems{kind="undelivered_alerts"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Job alerts were not delivered ({{ $value }})"
          description: >-
            `prime problems` shows each endpoint's error, and the command that sends its alerts again.
          runbook: docs/reference/metrics.md#alerts
      - alert: PrimeSchedulesEnding
        expr: max without (instance, pod) (prime_problems{kind="ending_schedules"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Schedules are running out of listed times ({{ $value }})"
          description: >-
            Add more times to the jobs that `prime problems` lists, or mark their schedules as final.
          runbook: docs/reference/metrics.md#alerts
      - alert: PrimeJobsStranded
        expr: max without (instance, pod) (prime_problems{kind="notes"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "Jobs depend on a lost agent or a deleted job, or cannot be checked ({{ $value }})"
          description: >-
            The notes in `prime problems` name the cause.
          runbook: docs/reference/metrics.md#alerts
