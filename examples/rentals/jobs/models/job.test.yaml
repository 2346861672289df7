version: 1
tests:
  - name: the models wait for the seven days of their week
    at: 2025-06-30T03:00:00Z
    scope: none
    expect:
      window: {start: 2025-06-23T00:00:00Z, end: 2025-06-30T00:00:00Z}
      awaits:
        load:
          - 2025-06-24T02:00:00Z
          - 2025-06-25T02:00:00Z
          - 2025-06-26T02:00:00Z
          - 2025-06-27T02:00:00Z
          - 2025-06-28T02:00:00Z
          - 2025-06-29T02:00:00Z
          - 2025-06-30T02:00:00Z
