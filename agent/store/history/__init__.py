"""The history: finished runs in a SQLite file on this agent's disk."""
