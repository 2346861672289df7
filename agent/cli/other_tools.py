"""Commands that users of kubectl, nomad, gh and Airflow type first, and the commands of prime for them."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

SAME: Final = {
    "apply": "job apply",
    "delete job": "job delete",
    "describe job": "job show",
    "describe run": "run show",
    "get agents": "cluster status",
    "get job": "job show",
    "get jobs": "job list",
    "get nodes": "cluster status",
    "get run": "run show",
    "get runs": "run list",
    "job describe": "job show",
    "job logs": "run logs",
    "job status": "run list",
    "job view": "job show",
    "logs": "run logs",
    "node status": "cluster status",
    "ps": "run list",
    "run describe": "run show",
    "run rerun": "run retry",
    "run status": "run show",
    "run stop": "run cancel",
    "run view": "run show",
    "run watch": "run logs --follow",
    "status": "cluster status",
    "workflow list": "job list",
    "workflow run": "job run",
}
"""They work as typed, but no help lists them."""


def translated(arguments: Sequence[str]) -> list[str]:
    """Return the arguments of `prime` with its own words for a command of another tool."""
    for number in (2, 1):
        if same := SAME.get(" ".join(arguments[:number])):
            return [*same.split(), *arguments[number:]]
    return list(arguments)
