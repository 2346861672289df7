"""Tests of `agent.service.stale`."""
