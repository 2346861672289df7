"""Tests of `executors.docker_engine`."""
