"""Tests of `agent.days.stale`."""
