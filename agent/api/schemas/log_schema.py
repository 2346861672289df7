"""Request and response types for the output of attempts. `schema.py` has the conventions."""

from __future__ import annotations

from typing import Annotated, Literal

import msgspec

from agent.api.schemas.schema import Moment, ReadQuery, View

LineTime = Annotated[str, msgspec.Meta(pattern=r"^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d{1,9})?Z$")]
SameTime = Annotated[int, msgspec.Meta(ge=0, le=100_000)]  # lines that are held in memory (P12)


class LogLineEvent(View, frozen=True, omit_defaults=True):
    """A line of output.

    - `partial`: whether the line continues in the next event of the same stream.
    - `base64`: the original bytes, if they are not UTF-8.
    """

    time: str
    stream: str
    text: str
    partial: bool
    base64: str | None = None


class LogGapEvent(View, frozen=True):
    """Output is missing here."""

    missing_segments: int
    damaged_bytes: int


class LogEndEvent(View, frozen=True):
    """The end of the output, with the state of the attempt. `attempt` is null if the instance never had one."""

    attempt: int | None
    state: str
    exit_code: int | None
    reason: str | None


class LogsQuery(ReadQuery, frozen=True):
    """Which output to return.

    - `attempt`: default: the last one.
    - `stream`: default: both.
    - `since`: leave out earlier lines.
    - `before`: only earlier lines than this one, by its `time`. With `tail` a client can page back.
    - `skip`: with `before`, also the lines of that very time, except this many of the last ones. Lines that a task
      writes at once share their time, so a client that pages back gives the number of those that it has.
    - `tail`: only this many of the last lines.
    - `follow`: continue with new output until the attempt ends.
    - `timestamps`: begin each line of text with its time and stream.
    """

    attempt: Annotated[int, msgspec.Meta(ge=1, le=2**31)] | None = None
    stream: Literal["stdout", "stderr"] | None = None
    since: Moment | None = None
    before: LineTime | None = None
    tail: Annotated[int, msgspec.Meta(ge=0, le=10_000)] | None = None
    follow: bool = False
    timestamps: bool = False
    skip: SameTime | None = None


class LogSearchQuery(ReadQuery, frozen=True, kw_only=True):
    """What to search in the output of an attempt. `q` is text; upper and lower case are the same.

    - `attempt`, `stream`, `before`, `skip`: as in `LogsQuery`.
    - `limit`: how many matches to return.
    - `around`: also return the lines around the match with this number. The oldest match has the number 1.
    """

    q: Annotated[str, msgspec.Meta(min_length=1, max_length=500)]
    attempt: Annotated[int, msgspec.Meta(ge=1, le=2**31)] | None = None
    stream: Literal["stdout", "stderr"] | None = None
    limit: Annotated[int, msgspec.Meta(ge=1, le=1000)] = 100
    before: LineTime | None = None
    skip: SameTime | None = None
    around: Annotated[int, msgspec.Meta(ge=1)] | None = None


class LogContextView(View, frozen=True):
    """A matching line with up to 20 lines before and after it. `match` is its index in `lines`."""

    lines: list[LogLineEvent]
    match: int


class LogSearchAnswer(View, frozen=True):
    """The newest matching lines, oldest first, and how many there are in all.

    `context` is null unless `around` is the number of a match.
    """

    total: int
    matches: list[LogLineEvent]
    context: LogContextView | None = None
