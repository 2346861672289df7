"""The requests of a watcher's loop (`prime/_watch.py`), and their responses."""

from __future__ import annotations

from typing import Annotated, Any

import msgspec

from agent.service.watcher_reports import WatchReport

_Text = Annotated[str, msgspec.Meta(max_length=1000)]


class WatchBeginBody(msgspec.Struct, frozen=True):
    """The first request of an attempt."""


class WatchCheckBody(msgspec.Struct, frozen=True):
    """A report, and the question whether to go on. `asks_room`: the watcher is about to read its source."""

    epoch: _Text
    report: WatchReport
    asks_room: bool = False


class WatchEventBody(msgspec.Struct, frozen=True):
    """An event. `body` is JSON text, unless `invalid` says why there is none."""

    epoch: _Text
    key: Annotated[str, msgspec.Meta(min_length=1)]
    body: str
    invalid: _Text = ""


class WatchRunBody(msgspec.Struct, frozen=True):
    """The key of an earlier event."""

    epoch: _Text
    key: Annotated[str, msgspec.Meta(min_length=1)]


class WatchReplacedBody(WatchRunBody, frozen=True):
    """The key of an earlier event, and how many seconds ago a new version replaced its file."""

    s_ago: Annotated[float, msgspec.Meta(ge=0, le=2**32)]


class WatchStateBody(msgspec.Struct, frozen=True):
    """A new state, and the version that it replaces."""

    epoch: _Text
    version: Annotated[int, msgspec.Meta(ge=0, le=2**53)]
    value: dict[str, Any]


class WatchAnswer(msgspec.Struct, frozen=True, kw_only=True):
    """What a watcher must do. Each field is a reason, or empty.

    - `stop`: end as planned.
    - `fail`: fail the run.
    - `blocked`: its job has no room for an event.
    """

    stop: str = ""
    fail: str = ""
    blocked: str = ""


class WatchBeginAnswer(WatchAnswer, frozen=True, kw_only=True):
    """The state and settings of an attempt.

    - `lifetime_s`: after this time, a healthy attempt ends its run.
    - `recovering`: the previous attempt or run has failed.
    - `blocked`: only after a failed run. The watcher then waits for room before it reads anything.
    """

    epoch: str = ""
    version: int = 0
    state: dict[str, Any] = {}
    every_s: float = 0.0
    patience_s: float | None = None
    lifetime_s: float = 0.0
    recovering: bool = False


class WatchEventAnswer(WatchAnswer, frozen=True, kw_only=True):
    """The committed run of an event, if it has one.

    - `duplicate`: an earlier request created the run. `conflict`: that request had another body.
    - `invalid`: why the event cannot be used. Its run only fails.
    """

    run: str = ""
    duplicate: bool = False
    conflict: bool = False
    invalid: str = ""


class WatchRunAnswer(msgspec.Struct, frozen=True, kw_only=True):
    """The run of an earlier event. `run` is empty if the key has expired."""

    run: str = ""


class WatchReplacedAnswer(msgspec.Struct, frozen=True, kw_only=True):
    """Whether the run of a replaced file has yet to end, so that the watcher must ask again."""

    pending: bool = False


class WatchStateAnswer(WatchAnswer, frozen=True, kw_only=True):
    """The version of the saved state."""

    version: int = 0
