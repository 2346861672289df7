"""Tests of `agent.service.submit`."""
