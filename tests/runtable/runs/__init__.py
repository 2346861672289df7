"""Tests of `agent.runtable.runs`."""
