"""The readers of `trigger.files` and `trigger.watch`, the triggers for which an apply generates a watcher."""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Any, Final

from msgspec import UNSET, UnsetType

from agent.jobspec.file_patterns import EXCLUDE_MAX, exclusion_problem, host_key_problem, pattern_problem
from agent.jobspec.files.node_reader import Reader
from agent.jobspec.files.schedule_dates import read_date
from agent.jobspec.files.state import read_state
from agent.jobspec.jobspec import FilesTriggerSpec, JobSpec, Overlap, WatchArgument, WatcherSpec, WatchTriggerSpec
from agent.jobspec.python_calls import has_sources, is_publisher
from agent.jobspec.yaml_document import Scalar

EVERY_S_MIN: Final = 1.0
PATIENCE_S_MIN: Final = 5.0
BACKLOG_MAX: Final = 10_000  # P12
WATCHED_NAME_MAX: Final = 213  # leaves room for `--watch`
_KINDS: Final = {kind.value: kind for kind in WatchArgument}
_DEFAULTS: Final = WatcherSpec()
_FUNCTION: Final = re.compile(r"[\w.-]+:\w+")
_FUNCTION_EXPECTED: Final = "a function, such as jobs:orders"
_PATTERN_EXPECTED: Final = "a folder or a pattern, such as s3://bucket/sales/*.csv"


def read_files_trigger(trigger: Reader) -> FilesTriggerSpec:
    """Read `files`, which is a pattern or a mapping."""
    if isinstance(trigger.find("files"), Scalar):
        pattern = _pattern(trigger, "files")
        _require_host_key(trigger, "files", pattern)
        return FilesTriggerSpec(pattern=pattern)
    reader = trigger.child("files")
    pattern = _pattern(reader, "pattern")
    files = FilesTriggerSpec(
        pattern=pattern,
        settle_s=reader.duration("settle", None, allow_zero=True),
        since=read_date(reader, "since", "UTC"),
        exclude=_valid_texts(reader, "exclude", lambda text: exclusion_problem(text, pattern) if pattern else None),
        host_key=_valid_texts(reader, "host_key", host_key_problem),
        **_shared_keys(reader),
    )
    if len(files.exclude or ()) > EXCLUDE_MAX:
        reader.problem("exclude", f"expected at most {EXCLUDE_MAX} patterns; combine them with wildcards")
    if files.host_key and pattern and not pattern.startswith("sftp://"):
        reader.problem("host_key", "only applies to an sftp:// pattern; remove it")
    if not reader.texts("host_key"):
        _require_host_key(reader, "pattern", pattern)
    reader.close()
    return files


def _require_host_key(reader: Reader, key: str, pattern: str) -> None:
    if pattern.startswith("sftp://"):
        message = "needs `host_key`, or the watcher would send its credentials to any server that responds"
        hint = "write `files: {pattern: ..., host_key: ...}` with the server's public key or its SHA256 fingerprint"
        reader.problem(key, message, hint=hint)


def _pattern(reader: Reader, key: str) -> str:
    pattern = reader.required(key, _PATTERN_EXPECTED)
    if pattern and (problem := pattern_problem(pattern)):
        reader.problem(key, problem)
        return ""
    return pattern


def _valid_texts(reader: Reader, key: str, problem_of: Callable[[str], str | None]) -> tuple[str, ...] | UnsetType:
    """Read a text or a list of texts, and report each one that has a problem."""
    written = reader.texts(key)
    texts = (written,) if isinstance(written, str) and reader.has(key) else tuple(written)
    problems = {text: problem_of(text) for text in texts}
    for number, text in enumerate(texts, start=1):
        if problem := problems[text]:
            reader.problem(key, f"entry {number}: {problem}" if len(texts) > 1 else problem)
    return tuple(text for text, problem in problems.items() if not problem) or UNSET


def read_watch_trigger(trigger: Reader) -> WatchTriggerSpec:
    """Read `watch`, which is a function or a mapping."""
    if isinstance(trigger.find("watch"), Scalar):
        return WatchTriggerSpec(function=trigger.required("watch", _FUNCTION_EXPECTED, pattern=_FUNCTION))
    reader = trigger.child("watch")
    kinds = reader.string_map("arguments")
    for name, kind in kinds.items():
        if kind not in _KINDS:
            reader.child("arguments").problem(name, f"expected one of {', '.join(_KINDS)}")
    watch = WatchTriggerSpec(
        function=reader.required("function", _FUNCTION_EXPECTED, pattern=_FUNCTION),
        arguments={name: _KINDS[kind] for name, kind in kinds.items() if kind in _KINDS},
        state=read_state(reader),
        **_shared_keys(reader),
    )
    if WatchArgument.STATE in watch.arguments.values() and not reader.has("state"):
        reader.missing("state", 'prime.State requires initial values, such as {"function": ..., "state": {"last": 0}}')
    reader.close()
    return watch


def _shared_keys(reader: Reader) -> dict[str, Any]:
    every_s = reader.duration("every", _DEFAULTS.every_s)
    if every_s < EVERY_S_MIN:
        reader.problem("every", f"expected a duration of at least {EVERY_S_MIN:g}s")
    patience_s = reader.duration("patience", None)
    if patience_s is not None and patience_s < PATIENCE_S_MIN:
        reader.problem("patience", f"expected a duration of at least {PATIENCE_S_MIN:g}s")
    ordered = reader.boolean("ordered", False)
    if ordered and reader.has("backlog"):
        reader.problem("backlog", "conflicts with `ordered`, which allows only one unfinished event; remove one")
    backlog = reader.integer("backlog", _DEFAULTS.backlog, minimum=1, maximum=BACKLOG_MAX)
    return {"every_s": every_s, "backlog": backlog, "ordered": ordered, "patience_s": patience_s}


def check_watched_job(job: JobSpec, reader: Reader, key: str) -> None:
    """Report what a job with `trigger.KEY` cannot have."""
    trigger = reader.child("trigger")
    if job.schedule.interval or job.schedule.after:
        trigger.problem(key, "conflicts with the schedule, because scheduled runs have no event; remove one of them")
    elif job.dependencies:
        trigger.problem(key, "conflicts with `dependencies`, because an event has no tick to wait for; remove them")
    if job.behavior.overlap in (Overlap.SKIP, Overlap.CANCEL_PREVIOUS):
        message = f"would drop events that `trigger.{key}` has already acknowledged; use `overlap: queue`"
        reader.child("behavior").problem("overlap", message)
    if len(job.name) > WATCHED_NAME_MAX:
        trigger.problem(key, f"a watched job's name is limited to {WATCHED_NAME_MAX} characters; shorten it")
    if key == "watch" and not (has_sources(job) or is_publisher(job)):
        trigger.problem(key, "only supported for @prime.job functions; for other tasks, use `files` or `webhook`")
