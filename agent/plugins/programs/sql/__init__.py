"""The task `sql` (docs/sql.md)."""
