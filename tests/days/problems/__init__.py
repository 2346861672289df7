"""Tests of `agent.service.problems`."""
