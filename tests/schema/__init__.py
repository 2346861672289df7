"""Tests of `agent.schema`."""
