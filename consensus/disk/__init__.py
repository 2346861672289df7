"""The log on disk: write-ahead log, votes and snapshots."""
