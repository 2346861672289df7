"""Which BigQuery scripts are unsafe to resubmit. `make warehouses` tests the driver."""

import pytest

from agent.plugins.programs.sql.bigquery import is_script
from agent.plugins.programs.sql.dialects import dialect_of
from agent.plugins.programs.sql.script import split

INSERT = "insert into t values (1)"


@pytest.mark.parametrize(
    ("script", "is_unsafe"),
    [
        (f"{INSERT}; -- done", False),
        ("select 'insert; x' # update; y", False),
        (f"delete from t where true; {INSERT}", True),
        (f"begin transaction; {INSERT}; {INSERT}; commit transaction;", True),
        (f"begin {INSERT}; {INSERT}; end", True),
        (f"for r in (select 1) do {INSERT}; end for", True),
        ("call d.load()", True),
        ("execute immediate 'select 1'", True),
    ],
)
def test_only_a_single_statement_is_safe_to_resubmit(script: str, is_unsafe: bool) -> None:
    assert is_script(split(script, "query.sql", dialect_of("bigquery"))) == is_unsafe
