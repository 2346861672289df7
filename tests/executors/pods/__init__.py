"""Tests of `executors.pods`."""
