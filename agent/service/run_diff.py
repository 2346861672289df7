"""The differences between two runs, as a pure function of their records.

Parts that were deleted or are not available now are not compared, but listed with the reason.
"""

from __future__ import annotations

import difflib
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import islice
from typing import Any, Final

import msgspec

from agent.jobspec.bundle import Bundle
from agent.jobspec.files.job_dump import dump_job
from agent.jobspec.tables.dbt_models import compared
from agent.runtable.rows.model import Run
from agent.util.error_lines import LOG_FACTS
from agent.util.wording import hides_window, shown_variables
from prime._contract import WARNINGS_FACT

_UNCOMPARED_FACTS: Final = (*LOG_FACTS, WARNINGS_FACT)
DIFF_LINES_MAX: Final = 2000
TEXT_CHARACTERS_MAX: Final = 512 * 1024  # longer texts are not compared line by line, which could take too long (P12)
TEXT_LINES_MAX: Final = 10_000
SPEC: Final = "spec"
NO_TEXT: Final = "(binary)"


def rendered_of(instance: str) -> str:
    """Return the name of an instance's rendered files in `unavailable`."""
    return f"{instance}/rendered"


def log_of(instance: str) -> str:
    """Return the name of the last lines of an instance's output."""
    return f"{instance}/log"


@dataclass(frozen=True, slots=True)
class Side:
    """One of the two runs.

    Args:
        bundle: its bundle, None if it is not available.
        rendered: the manifest of each instance's last attempt, with masked secrets.
        logs: the last lines of output by instance.
        unavailable: the parts that are not available, with the reason.
    """

    run: Run
    bundle: Bundle | None = None
    rendered: Mapping[str, Mapping[str, Any]] = field(default_factory=dict)
    logs: Mapping[str, str] = field(default_factory=dict)
    unavailable: Mapping[str, str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class FileDifferences:
    """The differences in the files of the key `files`.

    Args:
        values: (what, before, after) for each file.
        texts: both versions of changed texts, by the same names.
        summary: one line for each file.
        unavailable: why they cannot be compared, "" if they can.
    """

    values: Sequence[tuple[str, str | None, str | None]] = ()
    texts: Mapping[str, tuple[str, str]] = field(default_factory=dict)
    summary: str = ""
    unavailable: str = ""


NO_FILES: Final = FileDifferences()


class ChangeView(msgspec.Struct, frozen=True):
    """One value that differs between two runs."""

    what: str
    before: Any
    after: Any


class DiffAnswer(msgspec.Struct, frozen=True):
    """The differences between two runs.

    - `changes`: the values that differ. `files/PATH` is a file of the key `files`: null on the side that lacks it.
    - `texts`: unified diffs of the job, of rendered assets, of files, and of the last lines of output.
    - `untold`: what could not be compared, with the reason: it was deleted, or is not available now.
    """

    run: str
    against: str
    changes: list[ChangeView]
    texts: dict[str, str]
    untold: dict[str, str]


def compare(before: Side, after: Side, files: FileDifferences = NO_FILES) -> DiffAnswer:
    """Compare two runs."""
    unavailable = {
        part: "; ".join(
            f"of {side.run.id}: {side.unavailable[part]}" for side in (before, after) if part in side.unavailable
        )
        for part in sorted({*before.unavailable, *after.unavailable})
    }
    facts = dict(_facts(before, unavailable))
    facts_after = dict(_facts(after, unavailable))
    texts = dict(_texts(before, unavailable))
    texts_after = dict(_texts(after, unavailable))
    for what, old, new in files.values:
        facts[what] = old
        facts_after[what] = new
    for name, (old, new) in files.texts.items():
        texts[name] = old
        texts_after[name] = new
    return DiffAnswer(
        run=after.run.id,
        against=before.run.id,
        changes=[
            ChangeView(fact, facts.get(fact), facts_after.get(fact))
            for fact in sorted({*facts, *facts_after})
            if facts.get(fact) != facts_after.get(fact)
        ],
        texts={
            name: unified(texts.get(name, ""), texts_after.get(name, ""), before.run.id, after.run.id)
            for name in sorted({*texts, *texts_after})
            if texts.get(name, "") != texts_after.get(name, "")
        },
        untold={**unavailable, **({"files": files.unavailable} if files.unavailable else {})},
    )


def _facts(side: Side, unavailable: Mapping[str, str]) -> Iterator[tuple[str, Any]]:
    run = side.run
    yield from (("state", run.state), ("reason", run.reason), ("origin", run.origin))
    yield "took_s", _seconds(run.started_at_ms, run.finished_at_ms)
    if side.bundle is not None and SPEC not in unavailable:
        if stamp := side.bundle.deployment:
            yield from (("deployment", stamp.number), ("deployment.commit", stamp.commit))
        yield from ((f"params.{name}", value) for name, value in side.bundle.params.items())
    for instance in run.instances:
        last = instance.last
        name = instance.plan.name
        yield from ((f"{name}.state", instance.state), (f"{name}.attempts", instance.number))
        if instance.plan.item_of:
            yield f"{name}.item", instance.plan.item
        if last is not None:
            yield from ((f"{name}.agent", last.agent), (f"{name}.exit_code", last.exit_code))
            yield f"{name}.took_s", _seconds(last.started_at_ms, last.finished_at_ms)
            yield from ((f"{name}.{key}", value) for key, value in last.facts.items() if key not in _UNCOMPARED_FACTS)
    for name, manifest in side.rendered.items():
        if rendered_of(name) not in unavailable:
            window = {} if hides_window(manifest["window"]) else manifest["window"]
            yield from ((f"{name}.env.{key}", value) for key, value in shown_variables(manifest["envs"]).items())
            yield from ((f"{name}.window.{key}", value) for key, value in window.items())


def _seconds(begin_ms: int | None, end_ms: int | None) -> float | None:
    return None if begin_ms is None or end_ms is None else (end_ms - begin_ms) / 1000


def _texts(side: Side, unavailable: Mapping[str, str]) -> Iterator[tuple[str, str]]:
    if side.bundle is not None and SPEC not in unavailable:
        yield SPEC, dump_job(side.bundle.job)
    for name, manifest in side.rendered.items():
        if rendered_of(name) not in unavailable:
            for path, text in manifest["assets"].items():
                yield f"{name}/{path}", compared(path, text) if text is not None else NO_TEXT
    for name, text in side.logs.items():
        if log_of(name) not in unavailable:
            yield log_of(name), text


def unified(before: str, after: str, name_before: str, name_after: str) -> str:
    """Return a unified diff of two different texts, with at most DIFF_LINES_MAX lines."""
    if (
        max(len(before), len(after)) > TEXT_CHARACTERS_MAX
        or max(before.count("\n"), after.count("\n")) > TEXT_LINES_MAX
    ):
        return f"(differs: {len(before)} and {len(after)} characters, too large to compare line by line)"
    lines = difflib.unified_diff(before.splitlines(), after.splitlines(), name_before, name_after, lineterm="")
    limited = list(islice(lines, DIFF_LINES_MAX))
    if next(lines, None) is not None:
        limited.append(f"(truncated after {DIFF_LINES_MAX} lines)")
    return "\n".join(limited) or "(only the line endings differ)"
