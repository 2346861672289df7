"""Local processes with calls that Linux and macOS share, for development (docs/design/tasks.md#plain-mode)."""
