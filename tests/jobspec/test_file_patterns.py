"""Which patterns `trigger.files` accepts, and what their watchers need."""

from __future__ import annotations

import pytest

from agent.jobspec.file_patterns import (
    exclusion_problem,
    host_key_problem,
    is_remote,
    keeps_paths,
    packages_for,
    pattern_problem,
)


@pytest.mark.parametrize(
    ("pattern", "packages"),
    [
        ("/data/inbox", ()),
        ("/data/a://b/[{]x}/**/*.csv", ()),
        ("file:///data/*.csv", ()),
        ("{{ .proj.DATA }}/in/[{][{] .proj.X }}", ()),
        ("s3://{{.proj.BUCKET}}-drop/*", ("fsspec", "s3fs")),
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
        "/data/{{ .secret.FOLDER }}/*.csv",
        "/data/{{ .proj.FOLDER | lower }}/*.csv",
        "{{ .proj.PROTOCOL }}://drop/../*.csv",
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


@pytest.mark.parametrize(
    ("pattern", "text", "is_valid"),
    [
        ("/in/**", "done", True),
        ("/in/**", "/in/done/**", True),
        ("/in/**", "/*/done", True),
        ("s3://drop/in/**", "s3://drop/in/done", True),
        ("/in/**", "", False),
        ("/in/**", "!keep.csv", False),
        ("/in/**", "*.{bak,old}", False),
        ("/in/**", "/done", False),
        ("/in/**", "../done", False),
        ("/in/**", "/in", False),
        ("/in/sales/**", "/in/**", False),
        ("/in/**", "**", False),
        ("s3://drop/in/**", "/in/done", False),
        ("s3://drop/in/**", "gs://drop/in/done", False),
    ],
)
def test_an_exclusion_must_leave_out_some_files_but_not_all(pattern: str, text: str, is_valid: bool) -> None:
    assert (exclusion_problem(text, pattern) is None) == is_valid


@pytest.mark.parametrize(
    ("text", "is_valid"),
    [
        ("ssh-ed25519 AAAAC3Nz", True),
        ("[host]:2222 ssh-rsa AAAAB3N= ann@laptop\n", True),
        ("SHA256:" + "a" * 43, True),
        ("@revoked host ssh-rsa AAAAB3Nz", False),
        ("ssh-rsa AAAAB", False),
        ("ssh-rsa AAAAB3Nz\nssh-ed25519 AAAAC3Nz", False),
        ("MD5:16:27:ac:a5", False),
    ],
)
def test_a_host_key_is_one_public_key_or_fingerprint(text: str, is_valid: bool) -> None:
    assert (host_key_problem(text) is None) == is_valid


@pytest.mark.parametrize(
    ("other", "expected"),
    [("file:///data//in/", True), ("/data/**/*.csv", True), ("/data/inbox/*.csv", False), ("/mnt/data/in/*", False)],
)
def test_files_keep_their_paths_only_below_the_same_folder(other: str, expected: bool) -> None:
    assert keeps_paths("/data/in/*.csv", other) == keeps_paths(other, "/data/in/*.csv") == expected
