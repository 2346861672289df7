"""Repairs: the plan for open and stale ticks, and the replays that run them (docs/design/repairs.md)."""
