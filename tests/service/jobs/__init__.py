"""Tests of `agent.service.jobs`."""
