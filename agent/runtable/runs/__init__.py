"""The rules of a run: what it waits for, which instances start, retries, and its result."""
