"""What the ticks of applied jobs read, and whether it has changed since (docs/design/reads.md)."""
