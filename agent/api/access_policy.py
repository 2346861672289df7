"""The access policy from the agent's settings, and rate limits for requests and wrong tokens (P8, P12)."""

from __future__ import annotations

import ipaddress
from collections import OrderedDict
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

from agent.config.settings import AgentConfig, host_port, is_loopback
from agent.security import token_file
from agent.service.auth.tokens import digest_of
from agent.util.clock import loop_time

TRIES: Final = 20  # wrong tokens that an address may send at once
TRY_EVERY_S: Final = 3.0  # after each such time it may send one more
LOGINS: Final = 100  # requests that an address may send at once to a route for signing in or out
LOGIN_EVERY_S: Final = 0.1
EVENTS: Final = 1000  # proven requests that the webhook of a job takes at once; GitHub repeats no refused one
EVENT_EVERY_S: Final = 0.1
BURST_S: Final = 2.0  # a burst may have as many requests as the rate allows in this time
ASKERS_MAX: Final = 4096  # clients that a rate limiter remembers
IPV6_HOST_BITS: Final = 64  # prefix length that identifies an IPv6 host


class RateLimiter:
    """A token bucket for each client: a burst, then a constant rate.

    It remembers the ASKERS_MAX clients that it saw last. A forgotten client starts with a full bucket.
    """

    def __init__(self, at_once: float, every_s: float, clock: Callable[[], float] = loop_time) -> None:
        """Create a limiter.

        Args:
            at_once: the size of a burst.
            every_s: after how many seconds a client may act once more.
            clock: returns seconds.
        """
        self._at_once = at_once
        self._every_s = every_s
        self._clock = clock
        self._spent: OrderedDict[str, tuple[float, float]] = OrderedDict()  # client -> (used part of its burst, time)

    def take(self, client: str) -> float:
        """Count one action. Returns how many seconds the client must wait before it, 0 if it is allowed now."""
        now_s = self._clock()
        spent, at_s = self._spent.pop(client, (0.0, now_s))
        spent = max(0.0, spent - (now_s - at_s) / self._every_s)
        wait_s = max(0.0, (spent + 1 - self._at_once) * self._every_s)
        self._spent[client] = (spent if wait_s else spent + 1, now_s)
        if len(self._spent) > ASKERS_MAX:
            self._spent.popitem(last=False)
        return wait_s

    def give_back(self, client: str) -> None:
        """Undo the last `take`."""
        spent, at_s = self._spent.get(client, (0.0, 0.0))
        if spent:
            self._spent[client] = (max(0.0, spent - 1), at_s)

    def __len__(self) -> int:
        return len(self._spent)


def host_of(address: str) -> str:
    """Return the same text for all addresses of a host."""
    try:
        ip = ipaddress.ip_address(address.partition("%")[0])
    except ValueError:
        return address
    return address if ip.version == 4 else str(ipaddress.ip_network((ip, IPV6_HOST_BITS), strict=False))


def needs_tokens(config: AgentConfig) -> bool:
    """Return whether requests to an agent need a token.

    With `run_as` they do on loopback too, because tasks of other users could send requests as well.
    """
    return bool(config.bootstrap_token or config.run_as) or not is_loopback(host_port(config.http, "--http")[0])


@dataclass(frozen=True, slots=True)
class Access:
    """The access policy of an agent.

    Args:
        tokens_required: whether requests need a token. If not, requests from this host have all rights.
        bootstrap: the digest of the bootstrap token, "" if there is none.
        metrics_open: whether /metrics needs no token.
        tries: limits wrong tokens per address. Valid tokens are never limited by it, because clients behind a proxy
            share an address.
        requests: limits requests per token, or per address without one. None means no limit.
        logins: limits signing in and out per route and address or holder, whatever `requests` allows.
        events, wrong_proofs: limit the proven requests to a webhook per job, and the others per address.
    """

    tokens_required: bool = False
    bootstrap: str = ""
    metrics_open: bool = False
    tries: RateLimiter = field(default_factory=lambda: RateLimiter(TRIES, TRY_EVERY_S))
    requests: RateLimiter | None = None
    logins: RateLimiter = field(default_factory=lambda: RateLimiter(LOGINS, LOGIN_EVERY_S))
    events: RateLimiter = field(default_factory=lambda: RateLimiter(EVENTS, EVENT_EVERY_S))
    wrong_proofs: RateLimiter = field(default_factory=lambda: RateLimiter(TRIES, TRY_EVERY_S))

    @classmethod
    def of(cls, config: AgentConfig) -> Access:
        """Derive the policy from an agent's settings. Raises ConfigError if the token file is invalid or unsafe."""
        token_path = config.bootstrap_token
        bootstrap = digest_of(token_file.read(Path(token_path), "--bootstrap-token")) if token_path else ""
        requests = RateLimiter(BURST_S * config.http_rate, 1 / config.http_rate) if config.http_rate else None
        return cls(needs_tokens(config), bootstrap, config.metrics_open, requests=requests)
