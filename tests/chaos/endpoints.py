"""The endpoints of HTTP dependencies and notifications: they replace `agent.outbound_http.session`.

Some accept everything, some are busy, and some accept a request whose response is lost. One always fails and one does
not exist. A dependency is met after a while, or never. They respond to every agent, whether it leads or not.
"""

from __future__ import annotations

import asyncio
import json
import zlib
from collections import Counter
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Final
from urllib.parse import urlsplit

import aiohttp
from yarl import URL

from agent.outbound_http import TIMEOUT_S
from tests.simulator.invariants import Violation

if TYPE_CHECKING:
    from tests.chaos.cluster import ChaosCluster

HOOK: Final = "hook.test"  # mostly takes what it is told
BUSY: Final = "busy.test"  # often asks to be left alone
BROKEN: Final = "broken.test"  # never takes anything: what is for it is given up when its time is over
GONE: Final = "gone.test"  # refuses for good
DOOR: Final = "door.test"  # what http dependencies ask
OPENS_S: Final = (0, 0, 3, 10, None)  # after the first request
LOST: Final = -1  # no answer comes


@dataclass(frozen=True, slots=True)
class Response:
    """As much of aiohttp's as the product looks at."""

    status: int
    reason: str = ""
    headers: Mapping[str, str] = field(default_factory=dict)


class Endpoints:
    """All of them. taken: how often each event was taken, by its key. refused: events that were refused for good.

    opened: paths of doors that were answered with 2xx. calm: nothing goes wrong that does not go wrong for ever.
    """

    def __init__(self, cluster: ChaosCluster) -> None:
        self._cluster = cluster
        self._rng = cluster.chaos.random("outside")
        self.calm = False
        self.taken: Counter[str] = Counter()
        self.refused: set[str] = set()
        self.opened: set[str] = set()
        self._asked_at: dict[str, int] = {}
        self._told: dict[str, str] = {}  # key -> what
        self._data: dict[str, object] = {}  # by key
        self._keys: dict[str, str] = {}  # what -> key

    @asynccontextmanager
    async def session(self, _connections: int, _proxy: object) -> AsyncIterator[Client]:
        """See `agent.outbound_http.session`."""
        yield Client(self)

    async def answer(self, url: str, headers: Mapping[str, str], body: bytes | None) -> Response:
        """Take a request. Raises as aiohttp does."""
        chance = self._rng.random()
        await asyncio.sleep(0.01 + 0.2 * self._rng.random())
        at = urlsplit(url)
        if at.hostname == DOOR:
            status = self._door(at.path)
        else:
            assert body is not None
            status = self._told_of(str(at.hostname), headers["Idempotency-Key"], url, body, chance)
        if chance < 0.05 and not self.calm:
            await asyncio.sleep(TIMEOUT_S)
            raise TimeoutError
        if chance < 0.1 and not self.calm:
            raise aiohttp.ServerDisconnectedError
        if at.hostname == DOOR and status == 200:
            self.opened.add(at.path)
        return Response(status, headers={"Retry-After": "7"} if status == 429 else {})

    def _door(self, path: str) -> int:
        opens_s = OPENS_S[zlib.crc32(path.encode()) % len(OPENS_S)]
        now = self._cluster.agenda.now
        since = self._asked_at.setdefault(path, now)
        return 200 if opens_s is not None and now >= since + 1000 * opens_s else 404

    def _told_of(self, host: str, key: str, url: str, body: bytes, chance: float) -> int:
        """Looks at what comes, then takes it or not."""
        self._check_key(key, url, body)
        if host == GONE:
            self.refused.add(key)
            return 404
        if host == BROKEN or (host == BUSY and chance > 0.5 and not self.calm):
            return 500 if host == BROKEN else 429
        self.taken[key] += 1  # although its answer may be lost
        return 204

    def _check_key(self, key: str, url: str, body: bytes) -> None:
        """One event, one key; one key, one event.

        A run that fails twice in a second has two events with the same text. The second comes after the first.
        The cause is looked up at each try, so it may differ. So is the data, which can become unknown but not change.
        """
        told = json.loads(body)
        what = json.dumps([url, {**told, "id": "", "error": "", "upstream": "", "data": ""}])
        if told["data"] and self._data.setdefault(key, told["data"]) != told["data"]:
            self._cluster.broke(Violation(f"one event, one key (R23): {key} is {told}, was about {self._data[key]}"))
        before, self._keys[what] = self._keys.get(what, key), key
        is_over = before in self.taken or before in self.refused
        if told["id"] != key or self._told.setdefault(key, what) != what or (before != key and not is_over):
            self._cluster.broke(Violation(f"one event, one key (R23): {key} is {told}, was {self._told[key]}"))


class Client:
    """What the product sends requests with, see `agent.outbound_http.Client`."""

    def __init__(self, endpoints: Endpoints) -> None:
        self._endpoints = endpoints

    @asynccontextmanager
    async def request(
        self, _method: str, url: URL, *, headers: Mapping[str, str], params: Any = None, data: bytes | None = None
    ) -> AsyncIterator[Response]:
        """Send a request."""
        yield await self._endpoints.answer(str(url), headers, data)
