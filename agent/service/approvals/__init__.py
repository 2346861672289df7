"""Questions that wait for a person, and their decisions (docs/design/tasks.md#approval)."""
