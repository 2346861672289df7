"""The second stage: the ticks at which the waits begin, grouped by cause (docs/design/repairs.md)."""
