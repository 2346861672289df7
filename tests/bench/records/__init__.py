"""The memory of tick records, and the CPU time of runs that wait for many ticks."""
