"""The time that no run has covered: finding it, loading it and dismissing it (docs/design/gaps.md)."""
