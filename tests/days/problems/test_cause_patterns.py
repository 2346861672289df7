"""Which error lines count as one cause."""

from __future__ import annotations

import asyncio

import pytest

from agent.days.problems.survey.cause_patterns import common_patterns, differ_in_words
from agent.util.pacing import paced

JOBS = ("ingest.orders", "core.orders", "ingest.warehouse", "rates")


def causes(*lines: str) -> int:
    """The number of causes in one line of each job."""
    return len(set(asyncio.run(paced(common_patterns(list(zip(JOBS, lines, strict=False)))))))


@pytest.mark.parametrize(
    "lines",
    [
        ("2026-01-05 02:00:01,113 ERROR timeout after 30s", "2026-01-06 12:10:09,007 ERROR timeout after 31.5s"),
        ("Mon, 5 Jan 2026 no route to db-1.internal:5432", "Tue, 6 Jan 2026 no route to 10.0.0.7"),
        ('relation "orders" is locked', "relation 'order items' is locked"),
        ("403 Quota exceeded; job ID: deadbeefcafe (shop.orders)", "403 Quota exceeded; job ID: 1f00 (shop.raw_items)"),
        ("can't open /data/a.csv: it isn't there", "can't open gs://bucket/b: it isn't there"),
        ("orders: refused", "orders: refused", "warehouse: refused", "rates: refused"),
        ("connection to warehouse refused",) * 4,
        ("cannot load table alpha now", "cannot load table beta now", "cannot load table gamma now"),
    ],
)
def test_lines_that_differ_in_numbers_names_and_times_are_one_cause(lines: tuple[str, ...]) -> None:
    assert causes(*lines) == 1


@pytest.mark.parametrize(
    "lines",
    [
        ("connection to the warehouse refused", "connection to the warehouse lost"),
        ("ERROR: permission denied", "ERROR: disk full", "ERROR: syntax error", ""),
        ("KeyError: 'a'", "ValueError: 'a'", "TypeError: 'a'"),
        ("psycopg2.OperationalError: 'a'", "psycopg2.errors.UndefinedColumn: 'a'"),
    ],
)
def test_other_words_are_other_causes(lines: tuple[str, ...]) -> None:
    assert causes(*lines) == len(lines)


@pytest.mark.parametrize(
    ("lines", "differ"),
    [
        (("cannot reach stripe in time", "cannot reach kafka in time", ""), True),
        (("orders: refused", "orders: refused", "warehouse: refused", ""), False),
        (("connection to warehouse refused after 3 s",) * 3 + ("connection to warehouse refused after 4 s",), False),
    ],
)
def test_a_word_that_is_no_name_of_the_job_makes_a_difference(lines: tuple[str, ...], *, differ: bool) -> None:
    assert differ_in_words(zip(JOBS, lines, strict=False)) is differ
