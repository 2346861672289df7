"""What the product has logged, found by its fields, so that a test holds no sentence."""

from __future__ import annotations

import logging
from types import ModuleType

import pytest


def logged(caplog: pytest.LogCaptureFixture, module: ModuleType, **fields: object) -> list[logging.LogRecord]:
    """The warnings of a module whose log lines have these fields."""
    return [
        record
        for record in caplog.records
        if record.name == module.log.name
        and record.levelno >= logging.WARNING
        and fields.items() <= vars(record).items()
    ]
