"""The rows of the run table: what a snapshot holds."""
