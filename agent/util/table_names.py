"""The marks in the names of tables that stand for more than one name."""

from __future__ import annotations

from typing import Final

DATE: Final = "*"  # a number that changes with the scheduled time
WILDCARD: Final = "…"  # any text
