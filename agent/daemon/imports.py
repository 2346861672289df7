"""Imports the modules of an agent, which is most of its start (docs/design/cluster.md#the-event-loop)."""

from __future__ import annotations

from importlib import import_module

from agent.util.collector import uncollected


def import_agent() -> None:
    """Import everything that an agent needs to become ready."""
    with uncollected():  # modules stay, so collecting among them would be wasted
        import_module("agent.daemon.main")
        import_module("agent.daemon.installation")
