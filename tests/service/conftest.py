"""Fixtures for all tests of the use cases."""

from tests.api.conftest import current_problems

__all__ = ["current_problems"]
