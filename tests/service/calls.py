"""What use cases are called with, and what they refuse."""

from __future__ import annotations

from typing import Any

import pytest

from agent.errors import Refusal
from agent.service.auth.caller import Caller
from agent.service.context import JobFile
from tests.api.harness import job_yaml

CALLER = Caller(name="anna")


async def refused(work: Any) -> Refusal:
    """What a use case was refused with."""
    with pytest.raises(Refusal) as found:
        await work
    assert found.value.message
    return found.value


async def code(work: Any) -> str:
    return (await refused(work)).code


def file(name: str = "hello", text: str | None = None, **config: str) -> JobFile:
    return JobFile(f"{name}/job.yaml", text if text is not None else job_yaml(name, **config))
