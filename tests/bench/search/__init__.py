"""The CPU time of filtering 10,000 and 100,000 runs by a param."""
