"""The benchmark of runs with state."""
