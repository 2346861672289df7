"""The few keys that decide what one job inherits from another. Reading only these is much faster than parsing."""

from __future__ import annotations

from typing import NamedTuple

from agent.jobspec.errors import Position
from agent.jobspec.files.inherit import inherit
from agent.jobspec.files.instance import VERSIONS, read_window
from agent.jobspec.files.keywords import expand, window_path
from agent.jobspec.files.node_reader import Reader, Reading
from agent.jobspec.files.nodes import node_at, text_at
from agent.jobspec.jobspec import WindowSpec
from agent.jobspec.yaml_document import Node, Problems, compose
from agent.project.job_digests import JobTexts
from agent.project.keyword_jobs import KeywordJob


class Timing(NamedTuple):
    """A job's window, and the job that it follows.

    Attributes:
        position: that of `after`.
        sets_window: it has a size or a preset, or has blanked them with `window: null`.
        sets_zone: it has a time zone, or a window that cannot have one.
        zone: that of its window.
        is_valid: its window could be read.
    """

    after: str
    position: Position
    version: int
    window: WindowSpec
    sets_window: bool
    sets_zone: bool
    zone: str
    is_valid: bool
    has_state: bool
    has_needs_ticks: bool
    inputs: tuple[str, ...]

    @property
    def has_length(self) -> bool:
        """Whether its window covers any time. A DAG without data intervals has one of 0h."""
        return bool(self.window.preset or self.window.size.strip("0hdwMy"))


def timing_of(file: JobTexts, parents: tuple[tuple[str, str], ...], keywords: KeywordJob | None) -> Timing:
    """Return the timing of a job below some `this.yaml` files. The job's own checks report its problems."""
    ignored = Problems()
    own = keywords.expanded if keywords is not None else expand(compose(file.text, file.path, ignored), ignored)
    node = inherit(own, parents, ignored)
    reading = Reading()
    job = Reader.of_document(node, file.path, reading)
    version = job.integer("version", VERSIONS[-1], minimum=VERSIONS[0], maximum=VERSIONS[-1])
    window = read_window(job if job.has("steps") else job.child("task"), version) or WindowSpec()
    is_valid = not reading.problems.refused
    is_in_utc = version < VERSIONS[-1] and not window.preset
    location = window.location or text_at(node, "schedule.location")
    after = node_at(node, "schedule.after")
    return Timing(
        after=text_at(node, "schedule.after"),
        position=job.position() if after is None else after.position,
        version=version,
        window=window,
        sets_window=_has(node, f"{window_path(node)}.size") or _has(node, f"{window_path(node)}.preset"),
        sets_zone=is_in_utc or bool(location),
        zone="UTC" if is_in_utc and window.size else location or "UTC",
        is_valid=is_valid,
        has_state=_has(node, "state"),
        has_needs_ticks=_has(node, "behavior.needs_ticks"),
        inputs=job.strings("inputs"),
    )


def _has(job: Node | None, path: str) -> bool:
    return node_at(job, path) is not None
