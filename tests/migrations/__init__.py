"""Tests of agent/migrations. Those that need a real earlier release are in tests/releases."""
