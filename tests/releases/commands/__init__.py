"""Compares what the same command lines do in the previous release and in this one."""
