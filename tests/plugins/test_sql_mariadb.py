"""The task `sql` on a real MariaDB, where many statements commit."""

from __future__ import annotations

import subprocess
import uuid
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

import pytest

from agent.jobspec.template import render
from agent.plugins.programs.reporting import BAD_DATA, FAILED
from agent.plugins.programs.sql.dialects import MYSQL
from prime._contract import STOPPED
from tests.framework.mariadb import MariaDB, mariadb
from tests.framework.postgresql import NoDatabase, without_database
from tests.framework.waiting import until
from tests.plugins.attempts import Files, Host, finish
from tests.plugins.real_packages import online, online_host
from tests.plugins.sql_texts import HARD_TEXTS

pytestmark = [pytest.mark.system, pytest.mark.slow, pytest.mark.no_cover]

POSITIVE = {"checks/positive.sql": "select a from t where a < 0"}
ROLLED_BACK = "the transaction was rolled back"


@dataclass
class Shop:
    """A database whose table `t` has the rows 1 and 2."""

    server: MariaDB
    host: Host
    name: str

    def start(self, query: str, files: Files | None = None, **config: str) -> subprocess.Popen[str]:
        url = f"mysql+pymysql://root@/{self.name}?unix_socket={self.server.socket}"
        config = {**online(), "PACKAGES": "pymysql", "URL": url, **config}
        return self.host.start("sql", {"query.sql": query, **(files or {})}, **config)

    def run(self, query: str, files: Files | None = None, **config: str) -> tuple[int, str]:
        """Return the exit code and the last line."""
        code, output = finish(self.start(query, files, **config))
        return code, output.splitlines()[-1]

    def ask(self, text: str = "select a from t order by a") -> str:
        return " ".join(self.server.ask(text, self.name))


@pytest.fixture(scope="session")
def server() -> Iterator[MariaDB]:
    with ExitStack() as stack:
        try:
            started = stack.enter_context(mariadb())
        except NoDatabase as reason:
            without_database(reason)
        yield started


@pytest.fixture
def shop(server: MariaDB, tmp_path: Path) -> Shop:
    name = f"d{uuid.uuid4().hex}"
    server.ask(f"create database {name}; use {name}; create table t (a int unique); insert into t values (1), (2)")
    return Shop(server, online_host(tmp_path), name)


@pytest.mark.parametrize(
    ("before", "between", "rows", "told"),
    [
        ("", "savepoint a; rollback to a", "1 2", ROLLED_BACK),
        ("", "truncate t", "", "up to query.sql:3 stay"),
        ("", "set autocommit = 1", "-1", "may stay"),
        ("create procedure p() commit", "call p()", "", "may stay"),
        ("alter table t engine = MyISAM", "select 1", "-1", "MyISAM"),
    ],
)
def test_a_failed_check_tells_what_stays(shop: Shop, before: str, between: str, rows: str, told: str) -> None:
    shop.ask(before or "select 1")
    query = f"set transaction isolation level serializable;\ndelete from t;\n{between};\ninsert into t values (-1)"
    code, last = shop.run(query, POSITIVE)
    assert (code, shop.ask()) == (BAD_DATA, rows)
    assert told in last
    assert (ROLLED_BACK in last) == (rows == "1 2")


def test_the_statements_that_the_table_names_do_commit(shop: Shop) -> None:
    statements = {
        "CREATE": "create table u (a int)",
        "ALTER": "alter table u add b int",
        "RENAME": "rename table u to v",
        **{words: f"{words} v" for words in ("TRUNCATE", "ANALYZE TABLE")},
        **{verb: f"{verb} table v" for verb in ("CHECK", "OPTIMIZE", "REPAIR", "FLUSH", "DROP")},
        "LOCK": "lock table t write",
    }
    assert set(MYSQL.commits) - statements.keys() == {"GRANT", "REVOKE"}  # this server has no accounts
    shop.ask("".join(f"begin; update t set a = a + 2; {text}; rollback;" for text in statements.values()))
    assert shop.ask("select min(a) from t") == str(1 + 2 * len(statements))


def test_an_error_after_a_statement_that_commits_tells_what_stays(shop: Shop) -> None:
    at = "2026-03-01T00:00:00Z"
    query = f"delete from t;\ncreate table u (a datetime);\ninsert into u values ('{at}')"
    code, last = shop.run(query, DSTART=at)
    assert (code, shop.ask()) == (FAILED, "")
    assert "up to query.sql:2 stay" in last
    cure = render(last[last.index("{{") : last.index("}}") + 2], {"DSTART": at})
    assert shop.ask(f"insert into u values ('{cure}'); select a from u") == "2026-03-01 00:00:00"


def test_nothing_is_committed_within_the_transactions_of_a_script(shop: Shop) -> None:
    undone = "start transaction; delete from t; rollback; insert into t values (3);"
    failing = "begin; delete from t; savepoint a; rollback to a; insert into t values (7), (7); commit"
    assert shop.run(f"set time_zone = '+00:00'; {undone} {failing}", TRANSACTION="false")[0] == FAILED
    assert shop.ask() == "1 2 3"


def test_procedures_run_with_and_without_delimiter(shop: Shop) -> None:
    body = "begin\n  delete from t where a = {0};\n  if true then insert into t values ({0}0); end if;\nend"
    query = (
        f"delimiter $$\ncreate procedure p() {body.format(1)}$$\ndelimiter ;\ncreate procedure q() {body.format(2)};"
    )
    assert shop.run(f"{query} call p(); call q()")[0] == 0
    assert shop.ask() == "10 20"


def test_each_result_of_a_check_counts_if_it_is_sent_as_one_text(shop: Shop) -> None:
    check = {"checks/a.sql": "set @a = 0; select a from t where a is null; select a from t where a < @a"}
    several = '{"client_flag": 65538}'  # the server takes several statements in one text
    code, last = shop.run("insert into t values (-1)", check, SPLIT="false", CONNECT_ARGS=several)
    assert (code, shop.ask()) == (BAD_DATA, "1 2"), last


def test_sql_quote_passes_any_text_in_both_modes_of_backslashes(shop: Shop) -> None:
    rows = render("{{ range .texts }}insert into u (a) values ({{ sqlQuote . }});{{ end }}", {"texts": HARD_TEXTS})
    assert shop.run(f"create table u (n serial, a text); {rows} set sql_mode = NO_BACKSLASH_ESCAPES; {rows}")[0] == 0
    stored = shop.ask("select hex(a) from u order by n").split()
    assert [bytes.fromhex(text).decode() for text in stored] == HARD_TEXTS * 2


def test_a_stop_ends_the_statement_on_the_server_and_rolls_back(shop: Shop) -> None:  # P3
    running = "select count(*) from information_schema.processlist where db = database() and state = 'User sleep'"
    attempt = shop.start("delete from t; insert into t select sleep(600)")
    try:
        until(lambda: shop.ask(running) == "1", "the statement runs")
    finally:
        attempt.terminate()
    code, output = finish(attempt)
    assert (code, shop.ask(running), shop.ask()) == (STOPPED, "0", "1 2")
    assert ROLLED_BACK in output
