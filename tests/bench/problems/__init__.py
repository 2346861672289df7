"""`prime problems` with 5,000 jobs and 10,000 open ticks."""
