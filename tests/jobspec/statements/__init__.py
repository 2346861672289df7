"""Tests of `agent.jobspec.statements`."""
