"""The mock executor as one whose work other agents can adopt."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

from executors.base import Started
from executors.mock import MockEngine, MockExecutor


class SharedMockExecutor(MockExecutor):
    """A MockExecutor that is also `Adoptable`, for several agents that share one MockEngine."""

    fenceable = False

    def __init__(self, engine: MockEngine) -> None:
        super().__init__(engine)
        self.engine_id = f"mock-{id(engine):x}"

    async def adopt(self, name: str, directory: Path, facts: Mapping[str, str] | None) -> Started | None:
        """See `Adoptable.adopt`. No start is ever under way here, so `facts` makes no difference."""
        return self.engine.adopt(name)
