"""Which ticks are stale, because data that they have read has changed (docs/design/repairs.md)."""
