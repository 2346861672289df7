"""Helpers that all tests share: servers, clocks and waits, and the parallel test runner."""
