"""The patterns of `trigger.files`: which ones are valid, and which packages list them."""

from __future__ import annotations

from typing import Final

from prime._file_patterns import has_wildcard, split_url

# The package that fsspec needs for each protocol.
DRIVERS: Final = {
    "s3": "s3fs",
    "s3a": "s3fs",
    "gs": "gcsfs",
    "gcs": "gcsfs",
    "az": "adlfs",
    "abfs": "adlfs",
    "abfss": "adlfs",
    "sftp": "paramiko",
}
PATTERN_MAX: Final = 1024  # characters


def is_remote(pattern: str) -> bool:
    """Return whether a pattern names files on a server rather than in a folder of the agent's host."""
    return bool(split_url(pattern)[0])


def packages_for(pattern: str) -> tuple[str, ...]:
    """Return the packages that a watcher needs to list a valid pattern."""
    protocol, _ = split_url(pattern)
    return ("fsspec", DRIVERS[protocol]) if protocol else ()


def pattern_problem(pattern: str) -> str | None:
    """Return what is wrong with a pattern, or None. The text never quotes a URL, which may contain a password."""
    protocol, path = split_url(pattern)
    if len(pattern) > PATTERN_MAX:
        return f"has {len(pattern)} characters, but the limit is {PATTERN_MAX}"
    if not pattern.isprintable() or pattern != pattern.strip():
        return "contains a control character, or starts or ends with a space; remove it"
    if "{" in pattern.replace("[{]", "") or pattern.startswith(("$", "~")):
        return "templates, variables and `{a,b}` are not expanded; write out the path, with `*`, `?`, `[a-z]` or `**`"
    if any("**" in part and part != "**" for part in path.split("/")):
        return "`**` must stand alone between slashes, as in /data/**/*.csv"
    if protocol:
        return _url_problem(protocol, path)
    if not path.startswith("/"):
        return "expected an absolute path or a URL, such as /data/inbox/*.csv or s3://bucket/sales/*.csv"
    if ".." in path.split("/"):
        return "contains `..`, so its files would run again under another spelling; write out the folder's path"
    return None


def _url_problem(protocol: str, path: str) -> str | None:
    if protocol not in DRIVERS:
        return f"only folders and the protocols {', '.join(DRIVERS)} can be listed; for others, use `trigger.watch`"
    host = path.partition("/")[0]
    if ":" in host.rpartition("@")[0]:
        return "must not contain a password; use a secret, such as AWS_SECRET_ACCESS_KEY or FSSPEC_SFTP_PASSWORD"
    if not host or has_wildcard(host):
        return f"expected a bucket or a host without wildcards after {protocol}://"
    return None
