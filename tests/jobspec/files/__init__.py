"""Tests of `agent.jobspec.files`."""
