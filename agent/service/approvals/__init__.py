"""Questions that wait for a person, and their decisions (docs/design/approval.md)."""
