"""Tests of `executors.local`."""
