"""The check that a project's copy of a shipped plugin is new enough for a feature.

A copy keeps the programs of the release that it was made from. Programs that do not know a feature ignore it, and the
run succeeds with a wrong result: for example, `run.day` would load only the first day of a batch.
"""

from __future__ import annotations

from enum import Enum
from typing import Final

from agent.jobspec.files.plugin import Plugin
from prime._contract import BATCH

Release = tuple[int, int]

_CONTRACT: Final = "lib/prime/_contract.py"
# A copy does not record its release, so these signs date it: a program, and a text in it.
_SIGNS: Final[dict[Release, tuple[str, str]]] = {
    (0, 31): ("lib/prime/_typed.py", "def item_as"),
    (0, 30): ("lib/prime/_file_patterns.py", ""),
    (0, 29): ("lib/prime/_typed.py", ""),
    (0, 28): (_CONTRACT, BATCH),
    (0, 25): ("programs/dbt/incremental.py", ""),
    (0, 24): (_CONTRACT, ""),
}


class Feature(Enum):
    """Something that a shipped plugin's programs must support, and the release that added it."""

    BUILT_PACKAGES = (0, 24), "a project's image"
    SELECT = (0, 24), "--select"
    FULL_REFRESH = (0, 25), "--full-refresh"
    INCREMENTAL = (0, 25), "the INCREMENTAL setting"
    BATCHES = (0, 28), "`batch_size`"
    TYPED_PARAMS = (0, 29), "params such as lists, times and enums"
    WORKDIR = (0, 29), "`workdir`"
    FILE_TRIGGERS = (0, 31), "the current rules of `trigger.files`"
    TYPED_ITEMS = (0, 31), "converted items"

    def __init__(self, release: Release, words: str) -> None:
        self.release = release
        self.words = words


def why_too_old(plugin: Plugin, feature: Feature) -> str:
    """Return the error for a plugin whose programs predate a feature, or ""."""
    if _release_of(plugin) >= feature.release:
        return ""
    major, minor = feature.release
    return (
        f"the project's {plugin.name} plugin predates {feature.words}, which needs the programs of prime "
        f"{major}.{minor} or later; copy the plugin again"
    )


def _release_of(plugin: Plugin) -> Release:
    """Return the newest release whose sign a copy has. A bundle's plugin has no sources, so only paths count there."""
    programs = plugin.programs or {}
    sources = plugin.sources or {}
    found = (
        release
        for release, (path, text) in _SIGNS.items()
        if path in programs and text in sources.get(programs[path], "")
    )
    return max(found, default=(0, 0))
