"""Runs the partition and batch checks on a query."""

from __future__ import annotations

import json
from typing import Any, Final

from agent.jobspec.bundle import Bundle, used_plugins
from agent.jobspec.checks.batch_checks import batch_problems
from agent.jobspec.checks.partition_sql import partition_sql_problems
from agent.jobspec.errors import Problem
from agent.plugins import shipped
from tests.jobspec.specs import job

KEY: Final = "{{ sqlQuote .partition }}"
START: Final = "'{{ .START_DATE }}'"
END: Final = "'{{ .END_DATE }}'"
OWN: Final = f"customer = {KEY}"
RANGE: Final = f"day >= {START} AND day < {END}"


def sql_job(config: dict[str, str], *, cron: str = "0 2 * * *", window: str = "1d", **keys: Any) -> Bundle:
    """Return a job that loads the table `totals`."""
    task = {
        "name": "sql",
        "window": {"size": window},
        "config": {"URL": "{{ .secret.URL }}", "TABLE": "totals"} | config,
    }
    schedule = {"start_date": "2026-01-01", "interval": cron}
    spec = job(json.dumps({"version": 3, "name": "totals", "owner": "me", "schedule": schedule, "task": task} | keys))
    return Bundle(job=spec, project="p", namespace="n", plugins=used_plugins(spec, shipped()))


def key_problems(query: str, **config: str) -> list[Problem]:
    """Check a partitioned job in a project where another one writes `refunds`."""
    family = sql_job(config, partitions="customers")
    return partition_sql_problems(family, {"query.sql": query.encode()}, {"sql://p/refunds"})


def window_problems(query: str, *, cron: str = "0 2 * * *", window: str = "1d", **config: str) -> list[Problem]:
    """Check a job with `batch_size`."""
    batched = sql_job(config, cron=cron, window=window, behavior={"batch_size": 3})
    return batch_problems(batched, {"query.sql": query.encode()}, "job.yaml")
