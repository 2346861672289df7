"""Which ticks are open or stale, why, and what repairs them (docs/design/repairs.md)."""
