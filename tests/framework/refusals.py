"""What a refused call has in common in all tests: its code, whatever its message says."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from agent.errors import Refusal


@contextmanager
def refused(code: str, status: int | None = None) -> Iterator[pytest.ExceptionInfo[Refusal]]:
    """Expect a Refusal with this code, and this HTTP status if given."""
    with pytest.raises(Refusal) as caught:
        yield caught
    assert (caught.value.code, status or caught.value.status) == (code, caught.value.status), caught.value
