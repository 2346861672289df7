"""What the driver of an `sql` task implies for the names of its tables (docs/reference/sql.md, "Dependencies")."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Final

from agent.util.table_names import BIGQUERY, name_parts

_DRIVER: Final = re.compile(r"bigquery|snowflake|databricks|redshift|clickhouse|trino|oracle|mysql|mariadb|mssql")
_DIALECTS: Final = {"mariadb": "mysql", "mssql": "tsql"}  # the other drivers are named like their dialects
_URL_PROJECT: Final = re.compile(r"bigquery://([\w-]+)(?=[/?]|$)")


def driver_dialect(config: Mapping[str, str]) -> str:
    """Return the dialect that URL implies, or PACKAGES if the URL is a secret. "" = the default dialect suits it."""
    scheme, is_visible, _rest = config.get("URL", "").partition("://")
    driver = _DRIVER.search((scheme if is_visible else config.get("PACKAGES", "")).lower())
    return _DIALECTS.get(driver[0], driver[0]) if driver else ""


def bigquery_name(name: str, config: Mapping[str, str], default_project: str) -> str:
    """Return the name that `bq2bq` has for a table of an `sql` task, or "" if the table has no dataset."""
    _database, project, dataset, table = name_parts(name)
    if not project:
        in_url = _URL_PROJECT.match(config.get("URL", ""))
        project = in_url[1] if in_url else default_project
    return f"{BIGQUERY}{project}:{dataset}.{table}" if dataset else ""
