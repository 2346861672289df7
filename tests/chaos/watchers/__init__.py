"""Watchers, their sources and their faults, from a seed (docs/design/verification.md#watchers)."""
