"""The row of a run's workspace (docs/design/tasks.md#workspaces)."""

from __future__ import annotations

from typing import Final

from agent.runtable.rows.base_row import Count, FrozenRow

KEEP_MS: Final = 86_400_000  # how long the folder of an unsuccessful run is kept
EVICTED_MAX: Final = 1000  # evicted workspaces that the table remembers for each agent (P12)


class Workspace(FrozenRow, frozen=True):
    """The folder that the instances of a run share.

    Attributes:
        executors, constraints: what all its instances together need of an agent.
        agent, name: the agent that has the folder, and its name there; "" = the first assignment decides.
        used: an attempt has started in the folder, so it must exist.
        away: its agent is lost or removed.
        gone: the folder is deleted, or work that was never proven to have ended may write to it.
        memory_bytes: the largest memory request among its instances.
    """

    executors: tuple[str, ...]
    constraints: tuple[tuple[str, str], ...] = ()
    agent: str = ""
    name: str = ""
    used: bool = False
    away: bool = False
    gone: bool = False
    memory_bytes: Count = 0

    @property
    def lost(self) -> bool:
        """Whether no attempt can use the folder now."""
        return self.away or self.gone
