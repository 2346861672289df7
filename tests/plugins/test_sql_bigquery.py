"""Which BigQuery scripts are unsafe to resubmit. `make warehouses` tests the driver."""

import pytest

from agent.plugins.programs.sql.bigquery import commits_rows_early
from agent.plugins.programs.sql.dialects import dialect_of
from agent.plugins.programs.sql.script import split

INSERT = "insert into t values (1)"


@pytest.mark.parametrize(
    ("script", "is_unsafe"),
    [
        (f"{INSERT};", False),
        (f"delete from t where true; {INSERT}; -- done", False),
        ("select 'insert; x'; # update; y\nselect 2", False),
        (f"begin {INSERT}; end", False),
        (f"begin transaction; {INSERT}; {INSERT}; commit transaction;", False),
        (f"begin begin transaction; {INSERT}; commit; exception when error then rollback; raise; end", False),
        (f"{INSERT}; create table u as select 1", True),
        ("update t set a = a + 1 where true; select 1", True),
        (f"if true then {INSERT}; end if; select 1", True),
        (f"for r in (select 1) do {INSERT}; end for", True),
        (f"{INSERT}; begin; {INSERT}; commit", True),
        (f"begin transaction; {INSERT}; commit; select 1", True),
    ],
)
def test_a_script_is_unsafe_if_it_commits_rows_before_its_last_statement(script: str, is_unsafe: bool) -> None:
    assert commits_rows_early(split(script, "query.sql", dialect_of("bigquery"))) == is_unsafe
