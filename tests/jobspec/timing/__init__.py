"""Tests of `agent.jobspec.timing`."""
