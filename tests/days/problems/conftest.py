"""Fixtures for the tests in this folder."""

from tests.api.conftest import current_problems

__all__ = ["current_problems"]
