"""The trial of a database before the mirror uses it."""

from __future__ import annotations

from pathlib import Path
from urllib.parse import urlsplit

import pytest

from agent.store.errors import MirrorError
from agent.store.history.history import History
from agent.store.mirror.mirror import Mirror, open_database
from tests.store.mirrors import decode, query, step_all, url

__all__ = ["url"]


def tables(url: str) -> list[str]:
    database = open_database(url)
    with database.connection_context():
        return [name for name in database.get_tables() if name.startswith("prime_")]


def migrate(url: str, folder: Path) -> None:
    history = History.open(folder / "history.db")
    try:
        step_all(Mirror(url, decode), history)
    finally:
        history.close()


def test_a_check_leaves_a_database_as_it_is(url: str, tmp_path: Path) -> None:
    assert tables(url) == []
    Mirror(url, decode).check()
    assert tables(url) == []
    migrate(url, tmp_path)
    fence = query(url, "SELECT * FROM prime_fence")
    Mirror(url, decode).check()
    assert query(url, "SELECT * FROM prime_fence") == fence
    query(url, "INSERT INTO prime_schema VALUES (99)")
    with pytest.raises(MirrorError, match="99"):
        Mirror(url, decode).check()


@pytest.mark.parametrize("name", ["missing/runs.db", "text"])
def test_a_check_finds_a_file_that_cannot_be_a_database(tmp_path: Path, name: str) -> None:
    (tmp_path / "text").write_text("no database " * 100)
    with pytest.raises(MirrorError, match=name):
        Mirror(f"sqlite:///{tmp_path}/{name}", decode).check()


@pytest.mark.parametrize("url", ["postgresql"], indirect=True)
def test_a_check_finds_missing_rights(url: str, tmp_path: Path) -> None:
    query(url, "CREATE ROLE reader LOGIN PASSWORD 'x'")
    parts = urlsplit(url)
    as_reader = parts._replace(netloc=f"reader:x@{parts.netloc.rpartition('@')[2]}").geturl()
    try:
        migrate(url, tmp_path)
        query(url, "GRANT ALL ON ALL TABLES IN SCHEMA public TO reader; GRANT ALL ON prime_gaps_id_seq TO reader")
        Mirror(as_reader, decode).check()
        query(url, "REVOKE DELETE ON prime_attempts FROM reader")
        with pytest.raises(MirrorError, match="prime_attempts"):
            Mirror(as_reader, decode).check()
    finally:
        query(url, "DROP OWNED BY reader; DROP ROLE reader")
