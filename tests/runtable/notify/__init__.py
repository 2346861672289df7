"""Tests of `agent.runtable.notify`."""
