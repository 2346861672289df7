"""The settings of a dbt task that cannot work, because its packages pin dbt 2."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Final

from agent.jobspec.files.plugin import Plugin
from agent.jobspec.instances import task_path, tasks_of
from agent.jobspec.jobspec import JobSpec
from prime._dbt_contract import needing_dbt_1

_PINS_DBT_2: Final = re.compile(
    r"""(?i)(?<![^\s'"])dbt(?:[-_]oss(?![\w-])|(?:[-_]core)?\s*(?:<[^\s,]*,\s*)?(?:===?|~=|>=?)\s*2(?!\d))"""
)


def dbt2_problems(job: JobSpec, known: Mapping[str, Plugin]) -> Iterator[tuple[str, str]]:
    """Yield the key and the text of each error. Without a pin, only the task can tell which dbt it gets."""
    for task in tasks_of(job).values():
        is_dbt = task.name in known and known[task.name].origin == "dbt"
        uses_packages = not task.config.get("REQUIREMENTS") and task.config.get("INSTALL", "").lower() != "false"
        if is_dbt and uses_packages and _PINS_DBT_2.search(task.config.get("PACKAGES", "")):
            for key, text in needing_dbt_1(task.config):
                yield f"{task_path(task)}.config.{key}", text
