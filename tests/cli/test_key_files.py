"""Lists and CSV exports of partition keys, as people save them."""

from __future__ import annotations

import pytest

from agent.cli.key_files import KeyFileError, KeyRow, read_keys

EXPORT = 'name,key,from\n"Acme, Inc.",acme,2026-03-01\nGlobex Köln,007,\n'
ROWS = [KeyRow("acme", "2026-03-01"), KeyRow("007", "")]


def keys(text, **options):
    return [row.key for row in read_keys(text.encode(), "from", **options)]


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig"])
@pytest.mark.parametrize("line_end", ["\n", "\r\n", "\r"])
def test_encodings_and_line_endings_give_the_same_keys(encoding, line_end):
    assert read_keys(EXPORT.replace("\n", line_end).encode(encoding), "from") == ROWS


@pytest.mark.parametrize("encoding", ["utf-16", "utf-16-le", "utf-16-be", "cp1252"])
def test_other_encodings_are_refused(encoding):
    with pytest.raises(KeyFileError, match="UTF-8"):
        read_keys(EXPORT.encode(encoding), "from")


@pytest.mark.parametrize(
    "text",
    [
        "Name;Key;First day\nAcme, Inc.;acme;2026-03-01\nGlobex;007;NULL\n",
        "sep=;\nkey;from\nacme;2026-03-01\n007;\n;\n",
        "KEY\tFROM\nacme\t2026-03-01\n007\n",
        "Customers in March,,\n\nkey,from,\n acme , 2026-03-01 ,\n,,\n007,,\n",
        '"key","from"\n"acme","2026-03-01"\n"key","from"\n"007",""',
    ],
)
def test_separators_titles_and_padding_give_the_same_keys(text):
    assert read_keys(text.encode(), "from") == ROWS


def test_a_list_needs_no_header():
    assert read_keys(b"# active\r\nacme \r\n\r\nNA\r\n", "to") == [KeyRow("acme"), KeyRow("NA")]
    assert keys("key\nacme\n") == ["acme"]
    assert keys("\n") == []


@pytest.mark.parametrize("header", ["id", "customer", "Customer ID", "store_code", "kundennummer"])
def test_a_first_line_that_may_be_a_header_needs_an_option(header):
    text = f"{header}\n41\n42\n"
    with pytest.raises(KeyFileError, match="--no-header"):
        keys(text)
    assert keys(text, column=header) == ["41", "42"]
    assert keys(text, has_header=False) == [header, "41", "42"]


@pytest.mark.parametrize(
    ("text", "options", "named"),
    [
        ("id,name\n1,acme\n", {}, "--column"),
        ("acme,globex\n", {}, "--column"),
        ("id,name\n1,acme\n", {"column": "slug"}, "id, name"),
        ("id,name\n1,acme\n", {"has_header": False}, "one key per line"),
        ("key,partition\na,b\n", {}, "key, partition"),
        ("name,key\nAcme, Inc.,acme\n", {}, "line 2"),
        ("key,from\nacme,\n,2026-03-01\n", {}, "line 3"),
        ("acme\nNULL\n", {}, "line 2"),
        ("41\n42.0\n", {}, "42.0"),
        ("key\n1.23457E+11\n", {}, "as text"),
        ("PK\x03\x04", {}, "CSV"),
    ],
)
def test_an_unclear_file_is_rejected_with_the_reason(text, options, named):
    with pytest.raises(KeyFileError, match=named):
        keys(text, **options)


@pytest.mark.parametrize(
    ("text", "found", "named"),
    [
        ("acme\nglobex\nTotal\n", ["acme", "globex", "Total"], ["Total"]),
        ("key,rows\nacme,1\nTotal,1\n", ["acme", "Total"], ["Total"]),
        ("brand\nacme\n", ["brand", "acme"], ["brand"]),
        ("key,start_date\nacme,2026-03-01\n", ["acme"], ["start_date"]),
        ("key,first_name,end_date\nacme,Ada,2026-03-01\n", ["acme"], []),
        ("key,from,start_date\nacme,2026-03-01,2026-03-01\n", ["acme"], []),
    ],
)
def test_a_line_or_column_that_may_be_misread_gets_a_warning(text, found, named):
    warnings = []
    assert keys(text, warn=warnings.append) == found
    assert [warning.split("'")[1] for warning in warnings] == named
