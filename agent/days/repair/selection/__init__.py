"""The first stage: the ticks that a request for a repair or backfill names (docs/design/repairs.md)."""
