"""Times of the API, to compare and to sort."""

from __future__ import annotations

from collections.abc import Mapping
from datetime import datetime
from typing import Any


def time_at(view: Mapping[str, Any], key: str) -> datetime:
    """Return a time of a response. As texts, times have no order: a whole second has no fraction, and "Z" > "."."""
    return datetime.fromisoformat(view[key])
