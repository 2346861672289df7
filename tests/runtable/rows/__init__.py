"""Tests of `agent.runtable.rows`."""
