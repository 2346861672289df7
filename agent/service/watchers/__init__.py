"""The use cases of watchers: their generated jobs, their requests and their status (docs/design/watchers.md)."""
