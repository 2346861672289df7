"""The benchmark of runs: what a short run costs in prime, and in Celery and procrastinate on the same machine."""
