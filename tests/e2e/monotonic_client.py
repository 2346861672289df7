"""A client for tests of clusters, which never reads an older state than the test has seen at any agent."""

from __future__ import annotations

import re
from dataclasses import dataclass, field
from typing import Any, Final

from agent.api.all_routes import ROUTES
from agent.api.schemas.schema import ReadQuery
from agent.client.client import ApiPath, Client
from agent.client.client import path as api_path

_READS: Final = [route.path for route in ROUTES if route.method == "GET" and issubclass(route.query, ReadQuery)]
_TAKES_MIN_INDEX: Final = re.compile("|".join(re.sub(r"\{[^}]+\}", "[^/?]+", path) for path in _READS))


@dataclass(slots=True)
class Seen:
    """The highest log index in any response of a cluster."""

    index: int = 0


@dataclass(slots=True)
class MonotonicClient(Client):
    """Adds `min_index` to its reads, so that a follower first applies what another agent has reported (P6)."""

    seen: Seen = field(default_factory=Seen)

    def get(self, path: ApiPath, **parameters: object) -> Any:
        whole_path = path if isinstance(path, str) else api_path(*path)
        if _TAKES_MIN_INDEX.fullmatch(whole_path):
            parameters.setdefault("min_index", self.seen.index)
        return Client.get(self, path, **parameters)

    def _json(self, *arguments: Any, **options: Any) -> Any:
        response = Client._json(self, *arguments, **options)
        written = response.get("index") or 0
        read = response.get("meta", {}).get("applied_index", 0)
        self.seen.index = max(self.seen.index, written, read)
        return response
