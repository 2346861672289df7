"""The leader's loop that runs the goal ticks of repairs and backfills (docs/design/repairs.md)."""
