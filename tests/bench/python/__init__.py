"""The CPU time that the task `python` adds to a script. Asks PyPI."""
