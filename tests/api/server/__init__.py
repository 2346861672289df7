"""Tests of `agent.api.server`."""
