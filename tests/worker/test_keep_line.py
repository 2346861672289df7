"""The `keep` line in a held job's message also covers the files of later days."""

from __future__ import annotations

import pytest

from agent.worker.kept_files.messages import keep_line


@pytest.mark.parametrize(
    ("path", "entry"),
    [
        ("data/seen.txt", "data/seen.txt"),
        ("data/2026-03-01.md", "data"),
        ("data/2026-03/2026-03-01.md", "data"),
        ("data/2026-03/", "data"),
        ("site/reports/2026/03/01.html", "site/reports"),
        ("data/bitcoin_2026_prices.csv", "data"),
        ("data/prices-2026.csv", "data"),
        ("2026-03/index.html", "."),
        ("data/port2049/seen.txt", "data/port2049/seen.txt"),
    ],
)
def test_it_names_the_folder_above_the_first_date(path: str, entry: str) -> None:
    assert keep_line((), [path]) == f"`keep: [{entry}]`"


@pytest.mark.parametrize(
    ("pattern", "entries"),
    [("data/{}.csv", "data, seen.txt"), ("data/{}/prices.csv", "data, seen.txt"), ("{}.csv", ".")],
)
def test_it_names_the_folder_of_many_files(pattern: str, entries: str) -> None:
    assert keep_line((), ["seen.txt", *map(pattern.format, "abcdefgh")]) == f"`keep: [{entries}]`"
