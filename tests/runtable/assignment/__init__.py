"""Tests of `agent.runtable.assignment`."""
