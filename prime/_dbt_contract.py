"""What agents and the task `dbt` share for a job with `MODELS` (docs/design/reads.md).

Stored jobs and copied plugins have these values, so a released one never changes.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from typing import Final

LISTING: Final = "prime-models.json"  # the asset with the graph of the nodes
DESCRIPTIONS: Final = "prime-descriptions.json"  # the asset with the descriptions and the declared columns
SELECT: Final = "PRIME_SELECT"  # the config of a run with `--select`: a JSON list of `[+]ID[+]`
REFRESH: Final = "PRIME_REFRESH"  # the config of a run with `--full-refresh`: a JSON list of ids
DAYS: Final = "PRIME_DAYS"  # the config of a backfill's run, for microbatch models
OLD_CODE: Final = "PRIME_OLD_CODE"  # the config of a repair's run that also refreshes models with old code
OWN_CONFIG: Final = frozenset({SELECT, REFRESH, DAYS, OLD_CODE})  # what prime itself sets for a run
ORDERS: Final = ".prime-orders.json"  # in `in/`: the models to refresh, and the batches to add
RESULTS: Final = "results"  # the output with a letter for each node
NATIVE_REFRESH: Final = "DBT_FULL_REFRESH=true"  # the config with which dbt itself refreshes all models of a run
NEEDS_DBT_1: Final = {  # the config values that dbt 2 cannot honour, each with its alternative
    ("INCREMENTAL", "repair"): "set it to show, and refresh the models that `prime problems` lists",
    ("INCREMENTAL", "refresh"): "set it to show, and refresh the models that `prime problems` lists",
    ("REPLACE_BATCHES", "true"): "remove it, and refresh the model after a reload that removes rows",
}

PASSED: Final = "p"
WARNED: Final = "w"
FAILED: Final = "f"  # a test has found rows
ERROR: Final = "e"
SKIPPED: Final = "s"
KEPT: Final = "k"  # an earlier attempt or run has done it
ABSENT: Final = "-"  # it was not selected
DONE: Final = PASSED + WARNED + KEPT

REPORT_MARK: Final = b"#prime-dbt 1\n"  # begins `out/value`, which has the compiled SQL and the actual columns
SQL_BYTES_MAX: Final = 64 * 1024  # P12: of one node
REPORT_BYTES_MAX: Final = 32 * 1024 * 1024
COLUMNS_MAX: Final = 1000  # of one table


def in_order(models: Iterable[str], tests: Iterable[str]) -> list[str]:
    """Return the ids of a listing's nodes in the order of RESULTS."""
    return [*sorted({*models}), *sorted({*tests})]


def needing_dbt_1(config: Mapping[str, str]) -> Iterator[tuple[str, str]]:
    """Yield the key and the error for each value of a task's config that dbt 2 cannot honour."""
    for (key, value), alternative in NEEDS_DBT_1.items():
        written = config.get(key, "")
        if (written.strip().lower() if value == "true" else written) == value:
            yield key, f"`{key}: {value}` is not supported with dbt 2; {alternative}"
