"""Tests of `agent.service.repair`."""
