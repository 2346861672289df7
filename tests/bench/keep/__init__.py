"""The benchmark of jobs that keep files."""
