"""The steps of a DAG may show Airflow's plain Variables. All other secrets stay out of logs and outputs."""

from __future__ import annotations

import pytest

from agent.jobspec.guarded_secrets import guarded
from prime._contract import DAG_ROLE


@pytest.mark.parametrize(
    ("name", "value", "is_shown"),
    [
        ("AIRFLOW_VAR_ENV", "prod", True),
        ("AIRFLOW_VAR_ETL", '{"path": "s3://lake/a@b"}', True),
        ("AIRFLOW_VAR_API_KEY", "1234", False),
        ("AIRFLOW_VAR_SLACK_WEBHOOK", "1234", False),
        ("AIRFLOW_VAR_ETL", '{"user": "etl", "Password": "1234"}', False),
        ("AIRFLOW_VAR_DB", "postgres://etl:1234@db", False),
        ("AIRFLOW_CONN_FS", "fs://", False),
        ("ENV", "prod", False),
    ],
)
def test_only_a_dag_shows_a_variable_that_does_not_look_sensitive(name: str, value: str, *, is_shown: bool) -> None:
    assert guarded({name: value}, {DAG_ROLE: "task load"}) == ({} if is_shown else {name: value})
    assert guarded({name: value}, {}) == {name: value}
