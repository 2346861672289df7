"""The feature levels: each release has one, and a cluster has the highest that all its agents know.

No rule asks for the level. Below `NEWEST`, `apply` uses the rules of an earlier release (`released/README.md`).
"""

from __future__ import annotations

from typing import Final

PREVIOUS: Final = 24  # 0.28.0, from which a cluster can be upgraded agent by agent
NEWEST: Final = 25  # this release

# The level from which all agents have a feature. A guard uses these names, because `NEWEST` rises with each release.
VALUES: Final = 19  # agents keep large values
HUMAN_INPUT: Final = 20  # the task of a DAG can ask a person
DAG_LIMITS: Final = 20  # `pool_slots` and `max_active_tis_per_dag` take effect
VALUE_CRC: Final = 21  # the pieces of a large value can have a CRC-32C in place of a SHA-256
LEDGER: Final = 21  # incremental dbt models have a ledger, and can be refreshed
MEMORY: Final = 23  # agents declare their memory, and instances reserve it
EXCEPTIONS: Final = 23  # problems are grouped by their exception, and their announcements store it
MIRROR_OWNER: Final = 23  # the mirror database records which cluster and restore it belongs to
ALERT_NEWS: Final = 24  # announcements record which days of which jobs they cover
USAGE: Final = 24  # attempts record their peak memory and CPU time
DEADLOCKS: Final = 24  # the `stale` event reports deadlocks
PLAN_FIELDS: Final = 24  # instance plans need no marks among their exit codes
PARTITIONS: Final = 24  # job families and partition sets
CONDITIONS: Final = 25  # steps and hooks can have `when`
