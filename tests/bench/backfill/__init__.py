"""The CPU time for each run of a backfill of 100 jobs, over 10 and 100 days."""
