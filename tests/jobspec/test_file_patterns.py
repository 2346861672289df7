"""Which patterns `trigger.files` accepts, and what their watchers need."""

from __future__ import annotations

import pytest

from agent.jobspec.file_patterns import is_remote, packages_for, pattern_problem


@pytest.mark.parametrize(
    ("pattern", "packages"),
    [
        ("/data/inbox", ()),
        ("/data/a://b/[{]x}/**/*.csv", ()),
        ("file:///data/*.csv", ()),
        ("s3://drop", ("fsspec", "s3fs")),
        ("abfss://drop@account.dfs.core.windows.net/a:b@c/*", ("fsspec", "adlfs")),
        ("sftp://ann@host:2222/out/*.csv", ("fsspec", "paramiko")),
    ],
)
def test_only_a_url_needs_a_driver(pattern: str, packages: tuple[str, ...]) -> None:
    assert (pattern_problem(pattern), packages_for(pattern), is_remote(pattern)) == (None, packages, bool(packages))


@pytest.mark.parametrize(
    "pattern",
    [
        "inbox/*.csv",
        "~/inbox",
        "/data/{{ .DSTART }}/*.csv",
        "/data/*.{csv,tsv}",
        "/data/**.csv",
        "/data/jobs/../inbox/*.csv",
        "/data/*.csv ",
        "/data/a\nb",
        "/" + "a" * 1024,
        "https://example.com/*.csv",
        "s3://",
        "s3://drop-*/a.csv",
        "sftp://ann:hunter2@host/out",
    ],
)
def test_a_pattern_that_would_never_match_or_shows_a_password_is_rejected(pattern: str) -> None:
    problem = pattern_problem(pattern)
    assert problem
    assert "hunter2" not in problem
