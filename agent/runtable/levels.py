"""The feature levels: each release has one, and a cluster has the highest that all its agents know.

No rule asks for the level. Below `NEWEST`, `apply` uses the rules of an earlier release (`agent/migrations`).
"""

from __future__ import annotations

from typing import Final

PREVIOUS: Final = 26  # 0.30.0, from which a cluster can be upgraded agent by agent
NEWEST: Final = 27  # this release

# Name each feature's level below. A guard uses that name, because `NEWEST` rises with each release.
SAFE_DEFAULTS: Final = 27  # every job follows the same rules, and logs are masked
REWRITTEN_TICKS: Final = 27  # a run without a tick makes the readers of its window stale
OLD_MARKS: Final = 27  # marking a build's old tick as successful does not count as a rebuild
DEPLOYMENTS: Final = 27  # `Deploy`, and the rows that only it writes
RENEWED_KEYS: Final = 27  # an event that a watcher repeats keeps its key
RESTARTED_WATCHERS: Final = 27  # a watcher with an earlier release's programs stops, and gets a new run
MESSAGE_IDS: Final = 27  # a webhook's key can come from the headers of Shopify and SNS
WHOLE_PROJECTS: Final = 27  # archives with empty folders, and assets that replace a project's files
IMPORTED_TIMES: Final = 27  # `ImportRun.reported_ms`
KEPT_FILES: Final = 27  # `SaveFiles`
LATER_STARTS: Final = 27  # `SubmitRun.start_at_ms`
VARIABLE_WRITERS: Final = 27  # `Secret.job`
