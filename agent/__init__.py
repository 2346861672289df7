"""The agent: accepts requests, schedules and runs the work, and keeps the records. See ARCHITECTURE.md."""

__version__ = "0.31.0"
