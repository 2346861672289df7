"""The assets that must be UTF-8."""

import pytest

from agent.jobspec.errors import Severity
from agent.jobspec.render.text_assets import encoding_problems


@pytest.mark.parametrize(
    ("path", "data", "is_rejected"),
    [
        ("query.SQL", "select 1".encode("utf-16"), True),
        ("main.py", "print(1)".encode("utf-16-le"), True),
        ("run", b"#!/bin/sh\necho caf\xe9", True),
        ("notes", b"caf\xe9 {{ .DSTART }}", True),
        ("settings.yaml", "day: {{ .DSTART }}".encode("utf-16"), True),
        ("list.csv", "café".encode("utf-16"), False),
        ("mail.j2", b"caf\xe9 {{ name }}", False),
        ("setup.sh", b"#!/bin/sh\n\0\xff", False),
        ("image.png", b"\x89PNG\0{{ .X }}", False),
    ],
)
def test_only_scripts_queries_and_templates_must_be_utf8(path: str, data: bytes, is_rejected: bool) -> None:
    assert [(one.file, one.severity) for one in encoding_problems({path: data})] == [
        (path, Severity.ERROR)
    ] * is_rejected


@pytest.mark.parametrize(
    ("path", "text", "warnings"),
    [("a.sql", "select 1\r\n", 0), ("a.sql", "\ufeffselect 1", 1), ("a.sh", "true\r\n", 1), ("a.j2", "\ufeff", 0)],
)
def test_an_asset_that_tasks_get_converted_has_a_warning(path: str, text: str, warnings: int) -> None:
    assert [one.severity for one in encoding_problems({path: text.encode()})] == [Severity.WARNING] * warnings
