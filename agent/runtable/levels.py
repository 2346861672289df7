"""The feature levels: each release has one, and a cluster has the highest that all its agents know.

No rule asks for the level. Below `NEWEST`, `apply` uses the rules of an earlier release (`released/README.md`).
"""

from __future__ import annotations

from typing import Final

PREVIOUS: Final = 24  # 0.28.0, from which a cluster can be upgraded agent by agent
NEWEST: Final = 25  # this release

# The level from which all agents have a feature. A guard uses these names, because `NEWEST` rises with each release.
CONDITIONS: Final = 25  # steps and hooks can have `when`, and plans name their side steps
DOCKER_VOLUMES: Final = 25  # a policy can allow volumes
DISPLAY_TEXT: Final = 25  # messages have codes, and announcements have a wording for people
BATCH_THRESHOLDS: Final = 25  # a learned duration threshold grows with the ticks of a batch
ERROR_LINES: Final = 25  # failed attempts keep the error lines of their logs
SHELVES: Final = 25  # jobs and namespaces can have extra state rows
