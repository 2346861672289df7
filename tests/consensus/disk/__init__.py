"""Tests of `consensus.disk`."""
