"""Tests of `agent.jobspec.template`."""
