"""The benchmark of tick records (`make bench-records`)."""
