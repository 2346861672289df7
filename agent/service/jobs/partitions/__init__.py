"""Job families and partition sets (docs/design/partitions.md)."""
