"""Tests of `agent/lineage`."""
