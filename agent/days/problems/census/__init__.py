"""The first stage: the open and stale ticks of each job (docs/design/repairs.md)."""
