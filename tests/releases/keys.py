"""The keys of this checkout's jobs, in the form of `agent/service/jobs/released_keys.txt`."""

from __future__ import annotations

import dataclasses
from collections.abc import Iterator
from enum import EnumMeta
from pathlib import Path
from typing import Any, get_args, get_type_hints

from agent.jobspec.jobspec import JobSpec
from agent.jobspec.template.functions import FUNCTIONS
from agent.service.jobs import newer_keys

RECORD = Path(newer_keys.__file__).with_name("released_keys.txt")


def _keys(kind: Any) -> Iterator[str]:
    if isinstance(kind, EnumMeta):
        yield from (f"{kind.__name__}.{name}" for name in kind.__members__)
    elif dataclasses.is_dataclass(kind):
        for name, part in get_type_hints(kind).items():
            yield f"{kind.__name__}.{name}"
            yield from _keys(part)
    for part in get_args(kind):
        yield from _keys(part)


def job_keys() -> set[str]:
    return {*_keys(JobSpec), *(f"function.{name}" for name in FUNCTIONS)}
