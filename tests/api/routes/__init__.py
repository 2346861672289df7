"""Tests of `agent.api.routes`."""
