"""HTTP client for the agents. It tries several addresses, raises problems as exceptions and resumes broken streams."""

from __future__ import annotations

import json
import ssl
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, nullcontext
from dataclasses import dataclass, field
from typing import Any, Final, NoReturn, Protocol
from urllib.parse import quote, urlencode

import urllib3

from agent.client_errors import ClientError, Refused, Unreachable

__all__ = ["Client", "ClientError", "Event", "Refused", "Unreachable", "parse_events", "path"]

ApiPath = str | list[str]
"""A whole path such as `"/readyz"`, or the parts after `/api/v1`, which the client quotes: `["runs", run_id]`."""

CONNECT_S: Final = 3.0
READ_S: Final = 60.0
SLOW_S: Final = 5.0  # without a response, before the user is notified
STREAM_SILENCE_S: Final = 45.0  # three heartbeats
NEVER_SENT: Final = (urllib3.exceptions.NewConnectionError, urllib3.exceptions.ConnectTimeoutError)
RESUME_S: Final = (0.1, 0.2, 0.5, 1.0, 2.0, 4.0, 8.0, 8.0, 8.0)  # waits before a stream is resumed, without progress
PASS_OVER_S: Final = 15.0  # of silence, before another host is tried
PATIENCE_S: Final = 15.0  # for how long hosts that are not ready are retried
AGAIN_S: Final = 0.5  # between retries, if a host does not set the time
BREAKS_MAX: Final = 2  # connections in a row that may close without a response, before the client gives up
STALE: Final = "Prime-Stale"
TOO_MANY: Final = 429
UNAVAILABLE: Final = frozenset({502, 503, 504})  # from an agent, or from a proxy before it
TOO_OFTEN: Final = "too_many_requests"  # each agent counts for itself: another may accept the request now
NOTHING_DONE: Final = frozenset(
    {
        *("joining", "no_leader", "not_committed", "unreachable", "tables_differ", "history_incomplete"),
        *("too_many_connections", TOO_OFTEN),
    }
)


class JsonObject(dict[str, Any]):
    """A JSON object from an agent. If a key is missing that every agent sends, the response is not from an agent."""

    def __missing__(self, key: str) -> NoReturn:
        """Raise Unreachable."""
        raise Unreachable(f"the response is not from an agent, or from another release: it has no {key!r}")


@dataclass(frozen=True, slots=True)
class Event:
    """A server-sent event. data: decoded JSON."""

    name: str
    data: Any
    id: str


@dataclass(slots=True)
class _Attempt:
    """The result of trying each host once.

    refused: a response of a host that may accept the request soon. broken: a host closed the connection
    without a response.
    """

    failures: list[str] = field(default_factory=list)
    refused: urllib3.BaseHTTPResponse | None = None
    broken: bool = False

    def __str__(self) -> str:
        return "; ".join(self.failures)


class OtherAgents(Protocol):
    """Where a client finds other agents of the cluster when its hosts do not respond."""

    def learn(self, host: str, headers: Mapping[str, str]) -> None:
        """Take note of the headers of a response from this host."""

    def others(self, hosts: Sequence[str]) -> list[str]:
        """Return agents of the same cluster as these hosts, without them."""


@dataclass(slots=True)
class Client:
    """An HTTP client for the agents of a cluster.

    Args:
        hosts: base URLs, tried in turn. The last one that responded comes first.
        user: recorded as the author of requests that have no token.
        limit_s: the longest wait for a host. None: it depends on the request.
        token: sent to all hosts, "" = none.
        notify: receives notes for a waiting user, one line each.
        ca: CA certificate file, "" = the system's CAs. None: certificates are not checked. That is only for an
            agent on this host, and without a token.
        known: None: only the hosts are used.
    """

    hosts: list[str]
    user: str = ""
    limit_s: float | None = None
    token: str = field(default="", repr=False)
    notify: Callable[[str], None] = lambda _text: None
    ca: str | None = ""
    known: OtherAgents | None = None
    _noted: set[str] = field(default_factory=set)
    _pool: urllib3.PoolManager = field(init=False)

    def __post_init__(self) -> None:
        """Prepare the connections, without opening any."""
        if self.ca is None:
            urllib3.disable_warnings(urllib3.exceptions.InsecureRequestWarning)
        self._pool = urllib3.PoolManager(
            retries=False, ca_certs=self.ca or None, cert_reqs="CERT_NONE" if self.ca is None else "CERT_REQUIRED"
        )

    def get(self, path: ApiPath, **parameters: object) -> Any:
        """GET a JSON response. Parameters that are None are left out. Raises Unreachable, Refused."""
        return self._json("GET", path, parameters=parameters, repeatable=True)

    def poll(self, path: ApiPath, timeout_s: int) -> Any:
        """GET a JSON response that the agent delays until there is news, for at most `timeout_s` seconds."""
        return self._json(
            "GET", path, parameters={"timeout": timeout_s}, repeatable=True, read_s=timeout_s + PASS_OVER_S
        )

    def post(self, path: ApiPath, body: object | None = None, *, key: str = "", read_s: float | None = None) -> Any:
        """POST a JSON body. key: an Idempotency-Key, which allows repeating the request at another agent (P2)."""
        headers = {"Idempotency-Key": key} if key else {}
        return self._json("POST", path, body, headers=headers, repeatable=bool(key), read_s=read_s)

    def put(self, path: ApiPath, body: object) -> Any:
        """PUT a JSON body."""
        return self._json("PUT", path, body, repeatable=True)

    def delete(self, path: ApiPath, **parameters: object) -> Any:
        """DELETE."""
        return self._json("DELETE", path, parameters=parameters, repeatable=False)

    def text(self, path: ApiPath, **parameters: object) -> Iterator[bytes]:
        """GET a response of any type, in pieces. Raises Unreachable if the connection breaks."""
        response = self._send("GET", _with(path, parameters), None, {}, repeatable=True, read_s=READ_S, stream=True)
        try:
            _raise_problem(response)
            yield from response.stream(64 * 1024)
        except (urllib3.exceptions.HTTPError, OSError) as error:
            raise Unreachable(f"{self.hosts[0]}: the connection broke: {_short(error)}") from error
        finally:
            response.close()

    def events(self, path: ApiPath, **parameters: object) -> Iterator[Event]:
        """Yield server-sent events until one is called `end`. A broken stream is resumed after its last event.

        Raises Refused, or Unreachable if no agent has responded for half a minute.
        """
        last, has_events = "", False
        waits = iter(RESUME_S)
        while True:
            headers = {"Accept": "text/event-stream", **({"Last-Event-ID": last} if last else {})}
            try:
                for event in self._events(_with(path, parameters), headers):
                    last, has_events, waits = event.id or last, True, iter(RESUME_S)
                    yield event
                    if event.name == "end":
                        return
                failure = Unreachable(f"{self.hosts[0]} keeps closing the stream; it may be stopping")
            except (Unreachable, Refused) as error:
                if not has_events or not _is_passing(error):
                    raise
                failure = Unreachable(f"the connection broke and could not be resumed: {error}")
            except (urllib3.exceptions.HTTPError, OSError) as error:
                failure = Unreachable(f"the connection broke and could not be resumed: {_short(error)}")
            wait_s = next(waits, None)
            if wait_s is None:
                raise failure
            self.hosts.append(self.hosts.pop(0))  # another host may work better
            time.sleep(wait_s)

    def patient(self, request: Callable[[], Any]) -> Any:
        """Repeat a request for half a minute while no agent responds. For waiting on work that does not need us."""
        for wait_s in RESUME_S:
            try:
                return request()
            except (Unreachable, Refused) as error:
                if not _is_passing(error):
                    raise
                time.sleep(wait_s)
        return request()

    def _events(self, path: str, headers: Mapping[str, str]) -> Iterator[Event]:
        response = self._send("GET", path, None, headers, repeatable=True, read_s=STREAM_SILENCE_S, stream=True)
        try:
            _raise_problem(response)
            yield from parse_events(response.stream(16 * 1024))
        finally:
            response.close()

    def _json(
        self,
        method: str,
        path: ApiPath,
        body: object | None = None,
        *,
        parameters: Mapping[str, object] | None = None,
        headers: Mapping[str, str] | None = None,
        repeatable: bool,
        read_s: float | None = None,
    ) -> Any:
        data = None if body is None else json.dumps(body).encode()
        response = self._send(
            method, _with(path, parameters or {}), data, headers or {}, repeatable=repeatable, read_s=read_s
        )
        _raise_problem(response)
        try:
            document = json.loads(response.data or b"{}", object_hook=JsonObject)
        except ValueError as error:
            raise Unreachable(f"the response from {self.hosts[0]} is not from an agent: it is not JSON") from error
        if not isinstance(document, JsonObject):
            raise Unreachable(f"the response from {self.hosts[0]} is not from an agent: it is not a JSON object")
        return document

    def _send(
        self,
        method: str,
        path: str,
        data: bytes | None,
        headers: Mapping[str, str],
        *,
        repeatable: bool,
        read_s: float | None,
        stream: bool = False,
    ) -> urllib3.BaseHTTPResponse:
        """Send a request to the hosts in turn, and retry for PATIENCE_S seconds while the result may still change.

        It may change if a host says that it is not ready, or closes the connection without a response. A load balancer
        does the latter when its own connection to an agent breaks during a request.

        If a host may have carried out a request, the next host gets it only if it is repeatable. A response from an
        agent without a leader is used only if no other host gives a better one. If no host responds, other agents of
        the cluster are tried, as far as they are known.
        """
        until_s = time.monotonic() + (PATIENCE_S if self.limit_s is None else 0.0)
        breaks = 0
        while True:
            attempt, began_s = _Attempt(), time.monotonic()
            response = self._each(
                attempt, method, path, data, headers, repeatable=repeatable, read_s=read_s, stream=stream
            )
            if response is not None:
                return response
            others = self.known.others(self.hosts) if self.known is not None else []
            if others:
                if attempt.refused is not None:
                    attempt.refused.close()
                self._notify_once(f"{attempt}; trying other agents of this cluster")
                self.hosts += others
                continue
            wait_s = AGAIN_S if attempt.refused is None else _retry_after_s(attempt.refused)
            late = began_s + wait_s >= until_s  # counted from the start of the round: a slow response may be retried
            breaks += attempt.broken
            if attempt.refused is None and (late or not attempt.broken or breaks > BREAKS_MAX):
                remedy = "Start one with `prime dev` or `prime agent start`, or name another with --host"
                if attempt.broken and not self.hosts[0].startswith("https:"):
                    remedy += "; if it has a certificate, use https://HOST:PORT"
                elif "WRONG_VERSION_NUMBER" in str(attempt):  # the host does not use TLS
                    remedy = "It seems to have no certificate: use http://HOST:PORT"
                raise Unreachable(f"no agent can be reached ({attempt}). {remedy}")
            if attempt.refused is not None:
                if late:
                    return attempt.refused
                attempt.refused.close()
            self._notify_once(f"retrying: {attempt}")
            time.sleep(wait_s)

    def _each(
        self,
        attempt: _Attempt,
        method: str,
        path: str,
        data: bytes | None,
        headers: Mapping[str, str],
        *,
        repeatable: bool,
        read_s: float | None,
        stream: bool,
    ) -> urllib3.BaseHTTPResponse | None:
        """Send a request to each host in turn, once. Returns the response to use, None if there is none."""
        old: tuple[str, urllib3.BaseHTTPResponse] | None = None
        for host in tuple(self.hosts):
            patience_s = self._patience_s(host, read_s, repeatable=repeatable)
            try:
                with self._noted_if_slow(host) if read_s is None else nullcontext():  # others are slow by design
                    response = self._request(method, host + path, data, headers, patience_s, stream=stream)
            except (urllib3.exceptions.HTTPError, OSError) as error:
                if not repeatable and not _never_sent(error):
                    text = "The request may have been carried out: check before you repeat it"
                    raise Unreachable(f"the connection to {host} broke: {_short(error)}. {text}") from error
                attempt.failures.append(f"{host}: {_short(error)}")
                attempt.broken |= isinstance(error, urllib3.exceptions.ProtocolError)
                continue
            if _can_retry(response, repeatable=repeatable):
                attempt.failures.append(f"{host}: {_code(response) or 'not ready'}")
                attempt.refused = response
            elif STALE in response.headers and old is None and host != self.hosts[-1]:
                old = (host, response)
            else:
                if old is not None:
                    old[1].close()
                return self._prefer(host, response)
        return None if old is None else self._prefer(*old)

    def _request(
        self, method: str, url: str, data: bytes | None, headers: Mapping[str, str], read_s: float, *, stream: bool
    ) -> urllib3.BaseHTTPResponse:
        sent = {"Content-Type": "application/json", "Prime-User": _ascii(self.user), **headers}
        if self.token:
            sent["Authorization"] = f"Bearer {self.token}"
        return self._pool.request(
            method,
            url,
            body=data,
            headers=sent,
            preload_content=not stream,
            timeout=urllib3.Timeout(total=self.limit_s, connect=CONNECT_S, read=read_s),
        )

    def _patience_s(self, host: str, read_s: float | None, *, repeatable: bool) -> float:
        if read_s is not None:
            return read_s
        return PASS_OVER_S if repeatable and host != self.hosts[-1] else READ_S

    def _prefer(self, host: str, response: urllib3.BaseHTTPResponse) -> urllib3.BaseHTTPResponse:
        """Use this response, and try its host first from now on."""
        self.hosts.remove(host)
        self.hosts.insert(0, host)
        if self.known is not None:
            self.known.learn(host, response.headers)
        age_ms = response.headers.get(STALE, "")
        if age_ms.isdecimal():
            self._notify_once(f"{host} has no leader; its data may be {-(-int(age_ms) // 1000)} s old")
        elif age_ms:
            self._notify_once(f"{host} has not found a leader yet; it has no data")
        return response

    @contextmanager
    def _noted_if_slow(self, host: str) -> Iterator[None]:
        """Notify the user once if the request takes long. A thread does that, because the request blocks this one."""
        timer = threading.Timer(SLOW_S, self._notify_once, (f"{host} has not responded yet; still waiting",))
        timer.daemon = True
        timer.start()
        try:
            yield
        finally:
            timer.cancel()

    def _notify_once(self, text: str) -> None:
        if text.partition(";")[0] not in self._noted:
            self._noted.add(text.partition(";")[0])
            self.notify(text)

    def copy(self) -> Client:
        """Return another client of the same agents, for another thread."""
        return Client(
            list(self.hosts),
            self.user,
            self.limit_s,
            token=self.token,
            notify=self.notify,
            ca=self.ca,
            known=self.known,
        )


def _is_passing(error: ClientError) -> bool:
    """Return whether the error may be temporary: an agent is away or stopping."""
    return isinstance(error, Unreachable) or (isinstance(error, Refused) and error.status in UNAVAILABLE)


def _never_sent(error: Exception) -> bool:
    """Return whether the error occurred before the request was sent."""
    return isinstance(error, NEVER_SENT) or _distrusted(error) is not None


def _distrusted(error: BaseException) -> str | None:
    """Return why a certificate was rejected, None for other errors."""
    cause = error.args[0] if error.args else None
    return cause.verify_message if isinstance(cause, ssl.SSLCertVerificationError) else None


def _ascii(text: str) -> str:
    """Return the text with `?` for each character that a header cannot carry."""
    return "".join(character if " " <= character <= "~" else "?" for character in text)


def parse_events(pieces: Iterator[bytes]) -> Iterator[Event]:
    """Parse the events in a stream that is split anywhere (WHATWG HTML, 9.2.6), as far as agents use the format."""
    unfinished = b""
    for piece in pieces:
        *whole, unfinished = (unfinished + piece).split(b"\n\n")
        for block in whole:
            event = _event(block.decode(errors="replace"))
            if event is not None:
                yield event


def _event(block: str) -> Event | None:
    fields: dict[str, list[str]] = {}
    for line in block.split("\n"):
        name, colon, value = line.partition(":")
        if name and colon:
            fields.setdefault(name, []).append(value.removeprefix(" "))
    if "data" not in fields:
        return None
    data = json.loads("\n".join(fields["data"]), object_hook=JsonObject)
    return Event(fields.get("event", ["message"])[-1], data, fields.get("id", [""])[-1])


def _can_retry(response: urllib3.BaseHTTPResponse, *, repeatable: bool) -> bool:
    """Return whether a retry is safe and useful: nothing was done or it is repeatable, and the result may change."""
    if response.status == TOO_MANY:
        return _code(response) == TOO_OFTEN
    return response.status in UNAVAILABLE and (repeatable or _code(response) in NOTHING_DONE)


def _code(response: urllib3.BaseHTTPResponse) -> str:
    """Return the code of an agent's problem, "" for any other response."""
    try:
        return str(json.loads(response.data)["code"])
    except (ValueError, KeyError, TypeError, urllib3.exceptions.HTTPError, OSError):
        return ""


def _retry_after_s(response: urllib3.BaseHTTPResponse) -> float:
    value = response.headers.get("Retry-After", "")
    return float(value) if value.isdecimal() else AGAIN_S


def _raise_problem(response: urllib3.BaseHTTPResponse) -> None:
    if response.status < 300:
        return
    if response.status < 400:  # as from a load balancer that only accepts https://
        location = response.headers.get("Location", "another address")
        raise Unreachable(f"this is not an agent: it redirects to {location}. Name that host with --host")
    try:
        problem = json.loads(response.data)
        if "reason" in problem:  # from /readyz
            raise Refused(response.status, "not_ready", problem["reason"])
        raise Refused(response.status, problem["code"], problem["detail"], problem.get("problems", ()))
    except (ValueError, KeyError, TypeError):
        raise Refused(response.status, "http_error", f"HTTP {response.status} {response.reason}") from None


def path(*parts: str) -> str:
    """Return `/api/v1/...` with each part quoted. Bytes that are not Unicode, as in a Latin-1 name, become `?`."""
    return "/api/v1/" + "/".join(quote(part, safe="", errors="replace") for part in parts)


def _with(where: ApiPath, parameters: Mapping[str, object]) -> str:
    base = where if isinstance(where, str) else path(*where)
    values = {key: str(value).lower() if isinstance(value, bool) else value for key, value in parameters.items()}
    present = {key: value for key, value in values.items() if value is not None}
    return f"{base}?{urlencode(present, errors='replace')}" if present else base


def _short(error: BaseException) -> str:
    """Return the cause of an error, without class names and object numbers."""
    if (distrusted := _distrusted(error)) is not None:
        return f"its certificate is not trusted: {distrusted}; name the CA with --ca FILE or PRIME_CA"
    cause = error.args[-1] if isinstance(error, urllib3.exceptions.ProtocolError) else error
    text = str(cause)
    return text.rpartition(": ")[2] if "Connection" in text else text or type(error).__name__
