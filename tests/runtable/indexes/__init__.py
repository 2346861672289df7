"""Tests of `agent.runtable.indexes`."""
