"""Tests of `agent.runtable.handlers`."""
