# The examples in the OpenAPI document, by operation. The tests send them to an agent in this order.
# `parameters` are those of the path, the query and the headers. Responses omit most optional fields.

applyJobs:
  parameters: {project: shop, namespace: sales}
  request:
    specs:
      - path: orders/job.yaml
        yaml: |
          version: 3
          name: orders
          owner: data@example.com
          params:
            country: {default: DE}
          task:
            name: shell
            window: {size: 1d}
            config:
              COUNTRY: "{{ .params.country }}"
              SCRIPT: |
                echo "loading $COUNTRY"
                echo '{"rows": 42}' > "$JOB_DIR/out/outputs.json"
  response: {index: 7, names: [orders], jobs: [orders], warnings: [], notes: []}

submitRun:
  parameters: {project: shop, job: orders, Idempotency-Key: order-17}
  request: {params: {country: FR}, scheduled_at: "2026-03-02T02:00:00Z", reason: order 17}
  response:
    index: 8
    duplicate: false
    run: &queued
      id: &id ragkn0pa9yxt79mx
      project: shop
      namespace: sales
      job: orders
      scheduled_at: "2026-03-02T02:00:00Z"
      data: {label: "2026-03-01", from: "2026-03-01", to: "2026-03-01"}
      origin: manual
      requested_by: ana
      via: agent-1
      state: queued
      reason: null
      created_at: "2026-03-02T09:30:00Z"
      started_at: null
      finished_at: null
      deadline_at: "2026-03-05T09:30:00Z"
      cancelled_by: null
      audit: []
      instances:
        - &task
          name: shell
          type: task
          hook_type: null
          state: scheduled
          reason: null
          message: ""
          executor: process
          since: "2026-03-02T09:30:00Z"
          until: "2026-03-03T09:30:00Z"
          attempts: []

waitForRun:
  parameters: {run: *id, timeout: 60}
  response:
    meta: &meta {agent: agent-1, leader: agent-1, applied_index: 10, age_ms: 0, outdated: false}
    run: &succeeded
      <<: *queued
      state: success
      started_at: "2026-03-02T09:30:01Z"
      finished_at: "2026-03-02T09:30:02Z"
      instances:
        - <<: *task
          state: success
          since: "2026-03-02T09:30:02Z"
          until: null
          attempts:
            - number: 1
              agent: agent-1
              earlier_agents: []
              state: success
              exit_code: 0
              reason: null
              message: ""
              started_at: "2026-03-02T09:30:01Z"
              finished_at: "2026-03-02T09:30:02Z"
              stop_wanted: null
              facts: {}
              outputs: 90f11e42fd7a76398d45de75d868c8fbeb8301cb3df9257be64418ecbe5f354d
              waited: false
              lends_slot: false

showRun:
  parameters: {run: *id}
  response:
    meta: *meta
    run: *succeeded
    params: {country: FR}
    window: {start: "2026-03-01T00:00:00Z", end: "2026-03-02T00:00:00Z"}
    events: []
    events_forgotten: false

listRuns:
  parameters: {project: shop, job: orders, state: success, limit: 20}
  response: {meta: *meta, runs: [*succeeded], next_cursor: null}

instanceLogs:
  parameters: {run: *id, instance: shell, tail: 100}
  response: "loading FR\n"

runOutputs:
  parameters: {run: *id}
  response:
    outputs:
      - {instance: shell, attempt: 1, outputs: {rows: 42}, note: ""}

listProblems:
  parameters: {project: shop}
  response:
    meta: *meta
    index: 10
    open_ticks: 0
    open_jobs: 0
    problems: []
    problem_count: 0
    stale_ticks: 0
    stale: []
    stale_count: 0
    unread: 0
    notes: []

retryRun:
  parameters: {run: *id}
  request: {only_failed: false, reason: the source was corrected}
  response: {index: 11, run: *queued}

cancelRun:
  parameters: {run: *id}
  request: {reason: wrong country}
  response:
    index: 12
    run:
      <<: *queued
      state: cancelled
      cancelled_by: ana
      finished_at: "2026-03-02T09:30:01Z"
      instances:
        - {<<: *task, state: cancelled, until: null}
