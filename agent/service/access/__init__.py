"""The access file: applying it, what that changes, and what a caller may do by it (docs/teams.md#policies)."""
