"""Tests of `agent.runtable.views`."""
