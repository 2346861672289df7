"""What the releases of Airflow need, what their images contain, and how requirements name a version."""

from __future__ import annotations

import re
from collections.abc import Iterable
from functools import lru_cache
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from packaging.requirements import Requirement

AIRFLOW: Final = "apache-airflow"
PROVIDER: Final = f"{AIRFLOW}-providers-"
FALLBACKS: Final = {"2": "2.11", "3": "3.3"}  # what `init` chooses if a project's version is unknown or unsupported
PYTHONS: Final = {"2": (10, 12), "3": (10, 14)}  # the minor versions of Python 3 for each major version of Airflow
RUNTIMES: Final = {4: 2, 5: 3, 6: 4, 7: 5, 8: 6, 9: 7, 10: 8, 11: 9, 12: 10, 13: 11}  # Astro Runtime N has Airflow 2.M
OLDEST: Final = {10: "2.3.0", 11: "2.6.2", 12: "2.9.0", 13: "3.1.0", 14: "3.2.0"}  # the first Airflow for Python 3.N
BOUNDS: Final = (
    ("pandas<2.2", "3"),  # a later one cannot use SQLAlchemy 1.4
    ("numpy<2", "3"),  # that pandas was built for it
    ("setuptools<81", "3"),  # later ones lack pkg_resources
    ("sqlalchemy<2.1", "3.2"),  # a later one takes another driver for `postgresql://`
    ("dbt-core<2", "4"),  # else uv can avoid a conflict by an adapter that is years old
)
"""The limits that no package declares, each for the projects whose Airflow is older than a version."""
PREINSTALLED: Final = {
    "2": ("common-compat", "common-io", "common-sql", "fab", "ftp", "http", "imap", "smtp", "sqlite"),
    "3": ("common-compat", "common-io", "common-sql", "smtp", "standard"),
}
IN_OFFICIAL_IMAGE: Final = re.compile(
    rf"{PROVIDER}(amazon|cncf-kubernetes|docker|elasticsearch|ftp|google|grpc|hashicorp|http|microsoft-azure|mysql"
    r"|odbc|openlineage|postgres|redis|sendgrid|sftp|slack|snowflake|ssh)|boto3|psycopg2-binary"
)
ONLY_IN_IMAGES: Final = re.compile(
    rf"python-ldap|pykerberos|gssapi|krb5|requests-kerberos|mysqlclient|{PROVIDER}mysql|pip|uv"
    r"|astronomer-(?!cosmos$|providers$).*"
)
"""Packages of images that need a compiler or the vendor's index. A project gets one only if it asks for it."""
PROVIDER_BY_WORD: Final = {
    **{name: name for name in ("docker", "http", "mysql", "odbc", "oracle", "postgres", "redis", "sftp", "slack")},
    **{name: name for name in ("databricks", "ftp", "mongo", "snowflake", "sqlite", "ssh", "trino")},
    **dict.fromkeys(("aws", "s3", "redshift"), "amazon"),
    **dict.fromkeys(("google", "gcp", "gcs", "bigquery", "gcpbigquery"), "google"),
    **dict.fromkeys(("azure", "wasb"), "microsoft-azure"),
    "postgresql": "postgres",
    "https": "http",
    "kubernetes": "cncf-kubernetes",
    "mssql": "microsoft-mssql",
    "spark": "apache-spark",
}
"""The provider for the first word of a Connection's type, or of a module with the name that it had in Airflow 1."""
OF_IMAGES: Final = {
    **{name: name for name in ("aiohttp", "boto3", "botocore", "chardet", "docker", "gcsfs", "hvac", "kubernetes")},
    **{name: name for name in ("elasticsearch", "lxml", "numpy", "paramiko", "pyarrow", "pydantic", "pyodbc", "pytz")},
    **{name: name for name in ("redis", "requests", "sendgrid", "sshtunnel", "statsd", "tqdm", "virtualenv")},
    **dict.fromkeys(("google.cloud", "google.auth", "google.oauth2", "googleapiclient"), f"{PROVIDER}google"),
    "airflow.operators.python.PythonVirtualenvOperator": "virtualenv",
    "azure": f"{PROVIDER}microsoft-azure",
    "bs4": "beautifulsoup4",
    "dotenv": "python-dotenv",
    "mysql.connector": "mysql-connector-python",
    "pandas": "pandas pyarrow",
    "pandas_gbq": "pandas-gbq",
    "pkg_resources": "setuptools",
    "psycopg2": "psycopg2-binary",
    "slack_sdk": "slack-sdk",
    "snowflake.connector": f"{PROVIDER}snowflake",
}
"""Modules that the providers of an image bring with them, and their packages."""


@lru_cache(maxsize=4096)
def requirement_of(line: str) -> Requirement | None:
    """Return a line of requirements in its parts; None for an option, a path or a URL."""
    from packaging.requirements import InvalidRequirement, Requirement

    try:
        found = Requirement(line)
    except InvalidRequirement:
        return None
    return None if found.name.endswith((".whl", ".tar.gz", ".zip", ".txt")) else found


def package_name(line: str) -> str:
    """Return the normal form of the package in a line of requirements; "" for an option, a path or a URL."""
    from packaging.utils import canonicalize_name

    return canonicalize_name(found.name) if (found := requirement_of(line)) else ""


def is_airflow(line: str) -> bool:
    """Return whether a requirement names Airflow, or a part with which it is released."""
    return package_name(line) in (AIRFLOW, f"{AIRFLOW}-core", f"{AIRFLOW}-task-sdk")


def pins_in(lines: Iterable[str]) -> dict[str, str]:
    """Return the exact versions in requirements, by package."""
    bounds = ((line, one) for line in lines if (found := requirement_of(line)) for one in found.specifier)
    return {package_name(line): one.version for line, one in bounds if one.operator == "==" and "*" not in one.version}
