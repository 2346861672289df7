"""The asset events in a capture. An import sends them to an agent in the same form."""

from __future__ import annotations

import json
from datetime import datetime
from typing import Annotated, Any, Final

import msgspec

from prime._dag_assets import Event

_Time = Annotated[datetime, msgspec.Meta(tz=True)]
_DEPTH_MAX: Final = 50  # of a condition (P12)


class CapturedEvent(msgspec.Struct, frozen=True, kw_only=True):
    """An asset event in Airflow.

    - `extra`: as JSON.
    - `source`: the DAG, run, task and map index that caused it.
    - `interval`: the data interval of that run.
    - `lost`: why its content is left out, if it is.
    """

    id: int
    uri: str
    name: str = ""
    asset_extra: dict[str, Any] = {}
    extra: str = "{}"
    source: tuple[str | None, str | None, str | None, int | None] = (None, None, None, None)
    at: _Time
    key: str | None = None
    aliases: tuple[str, ...] = ()
    interval: tuple[_Time, ...] = ()
    lost: str = ""

    def __post_init__(self) -> None:
        if not isinstance(json.loads(self.extra), dict):
            raise TypeError("extra must be a JSON object")

    def stored(self) -> Event:
        """Return the event as tasks pass it on."""
        known = {"name": self.name if self.name != self.uri else "", "extra": self.asset_extra}
        *source, index = self.source
        return {
            "asset": {"uri": self.uri, **{field: value for field, value in known.items() if value}},
            "extra": self.extra,
            "source": [*source, -1 if index is None else index],
            "at": self.at.isoformat(),
            **({"aliases": list(self.aliases)} if self.aliases else {}),
            **({} if self.key is None else {"partitions": {self.key: None}}),
        }


class CapturedHistory(msgspec.Struct, frozen=True, kw_only=True):
    """The newest events of an asset or alias, oldest first, and the time until which older ones were dropped."""

    events: tuple[CapturedEvent, ...] = ()
    dropped: _Time | None = None


class CapturedPartition(msgspec.Struct, frozen=True, kw_only=True):
    """A partition whose run has not begun. `date`: the partition date that its events have carried over."""

    events: tuple[CapturedEvent, ...]
    date: _Time | None = None


class CapturedConsumer(msgspec.Struct, frozen=True, kw_only=True):
    """The events that Airflow has accepted for a DAG, but has not begun to run.

    - `condition`: a URI, `AssetAlias:NAME`, or a list of `all` or `any` and further conditions.
    """

    condition: Any
    queued: tuple[CapturedEvent, ...] = ()
    partitions: dict[str, CapturedPartition] = {}

    def __post_init__(self) -> None:
        if not _is_condition(self.condition):
            raise ValueError("condition must be a name, or a list of `all` or `any` and further conditions")


def _is_condition(value: object, depth: int = 0) -> bool:
    if not isinstance(value, list) or depth > _DEPTH_MAX:
        return isinstance(value, str)
    return value[:1] in (["all"], ["any"]) and all(_is_condition(part, depth + 1) for part in value[1:])
