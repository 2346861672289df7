"""The patterns of `trigger.files`: which ones are valid, their variables, and which packages list them."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import replace
from typing import Final

from msgspec import UNSET

from agent.jobspec.jobspec import EVENT, FilesTriggerSpec, JobSpec
from prime._file_patterns import VARIABLE, Pattern, has_wildcard, split_url, with_variables
from prime._host_keys import parse_host_key
from prime._path_patterns import NAMED_CLASS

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
EXCLUDE_MAX: Final = 100  # patterns (P12)
_SHELL_START: Final = re.compile(r"\$|~(?!\$)")  # `~$` begins the names of Microsoft Office's lock files


def is_remote(pattern: str) -> bool:
    """Return whether a pattern names files on a server rather than in a folder of the agent's host."""
    return bool(split_url(pattern)[0])


def event_path(job: JobSpec, params: Mapping[str, object]) -> str:
    """Return the path of the file that a run is for, or "" unless its event is like those of `trigger.files`."""
    event = params.get(EVENT) if job.trigger and job.trigger.files else None
    return str(event["path"]) if isinstance(event, dict) and event.keys() == {"path", "size", "modified"} else ""


def packages_for(pattern: str) -> tuple[str, ...]:
    """Return the packages that a watcher needs to list a valid pattern."""
    protocol, _ = split_url(pattern)
    return ("fsspec", DRIVERS[protocol]) if protocol else ()


def variables_in(files: FilesTriggerSpec) -> tuple[str, ...]:
    """Return the names of the project variables that a trigger uses."""
    texts = (files.pattern, *(files.exclude or ()), *(files.host_key or ()))
    return tuple(sorted({name for text in texts for name in VARIABLE.findall(text)}))


def expanded(files: FilesTriggerSpec, variables: Mapping[str, str]) -> FilesTriggerSpec:
    """Return a trigger with the values of its variables."""
    return replace(
        files,
        pattern=with_variables(files.pattern, variables),
        exclude=tuple(with_variables(text, variables) for text in files.exclude or ()) or UNSET,
        host_key=tuple(with_variables(text, variables) for text in files.host_key or ()) or UNSET,
    )


def keeps_paths(old: str, new: str) -> bool:
    """Return whether one pattern's folder contains the other's, so that a file has the same path under both."""
    outer, inner = sorted(f"{Pattern(text).location}/" for text in (old, new))
    return inner.startswith(outer)


def pattern_problem(pattern: str) -> str | None:
    """Return what is wrong with a pattern, or None. The text never quotes a URL, which may contain a password."""
    pattern = _with_placeholders(pattern)
    protocol, path = split_url(pattern)
    if problem := _glob_problem(pattern):
        return problem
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


def exclusion_problem(text: str, pattern: str) -> str | None:
    """Return what is wrong with an entry of `exclude` for a valid pattern, or None."""
    if not text or text.startswith("!"):
        return "expected a name or a path to leave out, such as archive or *_clean.csv"
    if problem := _glob_problem(_with_placeholders(text)):
        return problem
    if VARIABLE.search(text) or VARIABLE.search(pattern):  # `variable_problem` checks the rest
        return None
    left = Pattern(pattern).exclusions([text])
    if not left or ".." in text.split("/"):
        return "cannot match anything below the pattern's folder; write a path relative to it, such as archive/**"
    if left.is_complete:
        return "matches the pattern's whole folder, so no file would get a run; name a subfolder or some of its files"
    return None


def host_key_problem(text: str) -> str | None:
    """Return what is wrong with an entry of `host_key`, or None. Its variables are checked once they have values."""
    try:
        if not VARIABLE.search(text):
            parse_host_key(text)
    except ValueError as error:
        return str(error)
    return None


def _with_placeholders(text: str) -> str:
    """Return a pattern with a valid name in place of each variable. One that begins it stands for a folder."""
    return VARIABLE.sub(lambda found: "name" if found.start() else "/folder", text)


def _glob_problem(text: str) -> str | None:
    if len(text) > PATTERN_MAX:
        return f"has {len(text)} characters, but the limit is {PATTERN_MAX}"
    if not text.isprintable() or text != text.strip():
        return "contains a control character, or starts or ends with a space; remove it"
    if "{" in text.replace("[{]", "") or _SHELL_START.match(text):
        return "only `{{ .proj.NAME }}` is expanded; write out the rest of the path, with `*`, `?`, `[a-z]` or `**`"
    if NAMED_CLASS.search(text):
        return "classes such as [:digit:] are not supported; list the characters, as in [0-9]"
    if any("**" in part and part != "**" for part in text.split("/")):
        return "`**` must stand alone between slashes, as in /data/**/*.csv"
    return None
