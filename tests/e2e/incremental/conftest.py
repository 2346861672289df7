"""dbt with its databases, for the tests of one file."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack

import pytest

from tests.e2e.incremental.shop import Dbt, serving
from tests.framework.postgresql import USER, NoDatabase, own_server, without_database
from tests.plugins.real_packages import dbt_python

TARGET = {"schema": "shop", "threads": 4}


@pytest.fixture(scope="module")
def duckdb(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Dbt]:
    folder = tmp_path_factory.mktemp("duckdb")
    targets = {name: TARGET | {"type": "duckdb", "path": f"{folder}/{name}.duckdb"} for name in ("live", "oracle")}
    with serving(dbt_python("duckdb", "1.10", folder), targets, folder) as found:
        yield found


@pytest.fixture(scope="module")
def postgres(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Dbt]:
    folder = tmp_path_factory.mktemp("postgres")
    with ExitStack() as stack:
        try:
            host = stack.enter_context(own_server()).url.partition("host=")[2]
        except NoDatabase as reason:
            without_database(reason)
        target = TARGET | {"type": "postgres", "host": host, "port": 5432, "user": USER, "password": ""}
        targets = {"live": target | {"dbname": "postgres"}, "oracle": target | {"dbname": "template1"}}
        yield stack.enter_context(serving(dbt_python("postgres", "1.12", folder), targets, folder))
