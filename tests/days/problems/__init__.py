"""Tests of `agent.days.problems`."""
