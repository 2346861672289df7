"""The command that stores the ledger of a dbt job."""

from __future__ import annotations

from typing import Any

from agent.runtable import commands as c
from agent.runtable.handlers.ledgers import version_of
from agent.runtable.rows.audit import By
from agent.runtable.rows.tick_rows import LEDGER_BYTES_MAX
from tests.runtable.hourly import Hourly


def put(driver: Hourly, old: bytes, new: bytes, key: str = "p/up", **fields: Any) -> str:
    return driver.say(c.PutLedger(driver.now_ms, key, version_of(old), new, **fields)).code


def test_a_ledger_replaces_only_the_one_that_it_was_made_from() -> None:
    driver = Hourly().begin("up")
    assert [put(driver, b"", new) for new in (b"first", b"second")] == ["ok", "stale"]
    assert put(driver, b"first", bytes(LEDGER_BYTES_MAX + 1)) == "invalid"
    assert put(driver, b"", b"first", "p/other") == "unknown_job"
    assert (driver.table.rows.records["p/up"].ledger, driver.table.rows.results) == (b"first", {})


def test_a_correction_is_queued_and_a_dismissal_is_audited() -> None:
    driver = Hourly().begin("up")
    put(driver, b"", b"corrected", restated=7)
    put(driver, b"corrected", b"dismissed", by=By("ana"), what="dismiss orders")
    rows = driver.table.rows
    assert [(result.key, result.restated) for result in rows.results.values()] == [("p/up", 7)]
    assert rows.changes[-1].what == "dismiss orders"
