"""Tests of `agent.jobspec.render`."""
