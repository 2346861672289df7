"""`make bench-python`: what the task `python` adds to the CPU time of a script."""
