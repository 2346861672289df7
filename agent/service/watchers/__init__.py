"""The use cases of watchers: their requests and their status (docs/design/watchers.md)."""
