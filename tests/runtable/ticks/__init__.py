"""Tests of `agent.runtable.ticks`."""
