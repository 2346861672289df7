"""The CPU time of a run, a Python step, a command and a large job, relative to the previous release."""
