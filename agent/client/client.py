"""HTTP client for the agents. It tries several addresses, raises problems as exceptions and resumes broken streams."""

from __future__ import annotations

import json
import re
import threading
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, nullcontext
from dataclasses import dataclass, field
from http import HTTPStatus
from typing import Any, Final, NoReturn, Protocol, Self, TypeVar
from urllib.parse import quote, urlencode

import urllib3

from agent import __version__
from agent.client.connections import Connections, never_sent, pieces, short
from agent.client.errors import ClientError, Refused, Unreachable
from agent.client.uploads import FileBody
from agent.util import wording
from agent.util.proxies import Proxy
from prime._agent_versions import CLUSTER_PATH, OLDEST, TOO_OLD, is_unversioned, needs_version_check, why_too_old

__all__ = ["Client", "ClientError", "Event", "Refused", "Unreachable", "parse_events", "path"]

T = TypeVar("T")
ApiPath = str | Sequence[str]
"""A whole path such as `"/readyz"`, or the parts after `/api/v1`, which the client quotes: `("runs", run_id)`."""

USER_AGENT: Final = f"prime/{__version__}"  # agents tell the CLIs of earlier releases by its absence
READ_S: Final = 60.0
SLOWEST_COPY_BYTES_S: Final = 1024 * 1024  # between the agents, before they confirm an upload
SLOW_S: Final = 5.0  # without a response, before the user is notified
STREAM_SILENCE_S: Final = 45.0  # three heartbeats
RESUME_S: Final = (0.1, 0.2, 0.5, 1.0, 2.0, 4.0, 8.0, 8.0, 8.0)  # waits before a stream is resumed, without progress
LASTED_S: Final = 1.0  # a stream that was open for this long counts as progress, even without an event
PASS_OVER_S: Final = 15.0  # of silence, before another host is tried
PATIENCE_S: Final = 15.0  # for how long hosts that are not ready are retried
AGAIN_S: Final = 0.5  # between retries, if a host does not set the time
BREAKS_MAX: Final = 2  # connections in a row that may close without a response, before the client gives up
STALE: Final = "Prime-Stale"
TIME_AHEAD: Final = "Prime-Time-Ahead"
TOO_MANY: Final = 429
INTERNAL: Final = 500
UNAVAILABLE: Final = frozenset({502, 503, 504})  # from an agent, or from a proxy before it
TOO_OFTEN: Final = "too_many_requests"  # each agent counts for itself: another may accept the request now
NOTHING_DONE: Final = frozenset(
    {
        *("joining", "no_leader", "not_committed", "unreachable", "tables_differ", "history_incomplete"),
        *("too_many_connections", TOO_OFTEN),
    }
)
_USUAL_EVENT: Final = r"(?m)^id: (.*)\nevent: (.*)\ndata: (.*)\n\n"  # as agents send each line of a log
_USUAL_LINES: Final = 4
NO_LOGIN: Final = "the CLI cannot log in there. Ask for a proxy exemption, or set --host to an address without a login"
PROXY_ADVICE: Final = {
    401: f"check the password in HTTP_PROXY, if you use it. If this is a browser login, {NO_LOGIN}",
    403: "access is denied or requires a login. Ask for a proxy exemption, or set --host to another address",
    404: "check the address and its path",
    407: "add USER:PASSWORD@ to the proxy URL",
    413: "raise the proxy's limit for request bodies to 256 MiB (nginx: client_max_body_size 256m)",
    **dict.fromkeys(UNAVAILABLE, "check that the proxy can reach the agents. The request may have taken effect"),
}


class JsonObject(dict[str, Any]):
    """A JSON object from an agent. If a key is missing that every agent sends, the response is not from an agent."""

    def __missing__(self, key: str) -> NoReturn:
        """Raise Unreachable."""
        raise Unreachable(f"the response is missing {key!r}, so it is not from an agent of prime {OLDEST} or later")


@dataclass(slots=True)
class Event:
    """A server-sent event. data: decoded JSON. has_next: the next event has already arrived."""

    name: str
    data: Any
    id: str
    has_next: bool = field(default=False, compare=False)


@dataclass(slots=True)
class _Attempt:
    """The result of trying each host once.

    refused: a response of a host that may accept the request soon. refuser: that host. broken: a host closed the
    connection without a response.
    """

    failures: list[str] = field(default_factory=list)
    refused: urllib3.BaseHTTPResponse | None = None
    refuser: str = ""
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
        proxies: by the scheme of a host. Without them all connections are direct, whatever the environment has.
        prefer: the `Prefer` header of streams, "" = none.
    """

    hosts: list[str]
    user: str = ""
    limit_s: float | None = None
    token: str = field(default="", repr=False)
    notify: Callable[[str], None] = lambda _text: None
    ca: str | None = ""
    known: OtherAgents | None = None
    proxies: Mapping[str, Proxy] = field(default_factory=dict)
    prefer: str = ""
    _noted: set[str] = field(default_factory=set)
    _too_old: dict[str, str] = field(default_factory=dict)  # by checked host: its error, or ""
    _connections: Connections = field(init=False)

    def __post_init__(self) -> None:
        """Prepare the connections, without opening any."""
        self._connections = Connections(self.ca, self.proxies)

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

    def upload(self, path: ApiPath, file: FileBody, *, is_named: bool = True, **parameters: object) -> Any:
        """POST a file, and its name if `is_named`. Another agent can get the request again. Raises ClientError."""
        headers = {"Content-Type": "application/octet-stream", "Content-Length": str(file.size)}
        read_s = READ_S + file.size / SLOWEST_COPY_BYTES_S
        parameters |= {"name": file.path.name} if is_named else {}
        return self._json("POST", path, file, parameters=parameters, headers=headers, repeatable=True, read_s=read_s)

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
            _raise_problem(response, self._current)
            yield from pieces(response)
        except (urllib3.exceptions.HTTPError, OSError) as error:
            raise Unreachable(f"{self._current}: connection lost: {short(error)}") from error
        finally:
            response.close()

    def events(self, path: ApiPath, **parameters: object) -> Iterator[Event]:
        """Yield server-sent events until one is called `end`. A broken stream is resumed after its last event.

        Some load balancers cut every response after a fixed time, so a quiet stream may break any number of times.
        Raises Refused, or Unreachable if no agent has responded for half a minute.
        """
        last = ""
        has_opened = False
        waits = iter(RESUME_S)
        while True:
            opened_s = None
            headers = {"Accept": "text/event-stream", **({"Last-Event-ID": last} if last else {})}
            if self.prefer:
                headers["Prefer"] = self.prefer
            try:
                with self._stream(_with(path, parameters), headers) as events:
                    has_opened = True
                    opened_s = time.monotonic()
                    for event in events:
                        last = event.id or last
                        if not event.has_next:
                            waits = iter(RESUME_S)
                        yield event
                        if event.name == "end":
                            return
                failure = Unreachable(f"{self._current} keeps closing the stream; it may be stopping")
            except (Unreachable, Refused) as error:
                if not has_opened or not _is_passing(error):
                    raise
                failure = Unreachable(f"the connection was lost and could not be resumed: {error}")
            except (urllib3.exceptions.HTTPError, OSError) as error:
                failure = Unreachable(f"the connection was lost and could not be resumed: {short(error)}")
            if opened_s is not None and time.monotonic() - opened_s >= LASTED_S:
                waits = iter(RESUME_S)
            wait_s = next(waits, None)
            if wait_s is None:
                raise failure
            self.hosts.append(self.hosts.pop(0))  # another host may work better
            time.sleep(wait_s)

    def has_older_agent(self) -> bool:
        """Return whether the agent is older than 0.31.0. Raises Unreachable."""
        return is_unversioned(self._send("GET", "/healthz", None, {}, repeatable=True, read_s=None).headers)

    def patient(self, request: Callable[[], T]) -> T:
        """Repeat a request for half a minute while no agent responds. For waiting on work that does not need us."""
        for wait_s in RESUME_S:
            try:
                return request()
            except (Unreachable, Refused) as error:
                if not _is_passing(error):
                    raise
                time.sleep(wait_s)
        return request()

    @property
    def _current(self) -> str:
        """The host that has responded last, as messages show it."""
        return self._connections.shown(self.hosts[0])

    @contextmanager
    def _stream(self, path: str, headers: Mapping[str, str]) -> Iterator[Iterator[Event]]:
        response = self._send("GET", path, None, headers, repeatable=True, read_s=STREAM_SILENCE_S, stream=True)
        try:
            _raise_problem(response, self._current)
            yield parse_events(pieces(response))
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
        data = body if body is None or isinstance(body, FileBody) else json.dumps(body).encode()
        response = self._send(
            method, _with(path, parameters or {}), data, headers or {}, repeatable=repeatable, read_s=read_s
        )
        _raise_problem(response, self._current)
        try:
            document = json.loads(response.data or b"{}", object_hook=JsonObject)
        except ValueError as error:
            raise Unreachable(f"the response from {self._current} is not from an agent: it is not JSON") from error
        if not isinstance(document, JsonObject):
            raise Unreachable(f"the response from {self._current} is not from an agent: it is not a JSON object")
        return document

    def _send(
        self,
        method: str,
        path: str,
        data: bytes | FileBody | None,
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
            attempt = _Attempt()
            began_s = time.monotonic()
            response = self._each(
                attempt, method, path, data, headers, repeatable=repeatable, read_s=read_s, stream=stream
            )
            if response is not None:
                self._refuse_old_agent(method, path, response)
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
                raise Unreachable(f"cannot reach any agent ({attempt}). {self._remedy(attempt)}")
            if attempt.refused is not None:
                if late:
                    self.hosts.sort(key=attempt.refuser.__ne__)  # messages name the first host
                    return attempt.refused
                attempt.refused.close()
            self._notify_once(f"retrying: {attempt}")
            time.sleep(wait_s)

    def _refuse_old_agent(self, method: str, path: str, response: urllib3.BaseHTTPResponse) -> None:
        """Raise Refused if a response is from an agent that is too old for this client."""
        if not needs_version_check(method, path, response.status, response.headers):
            return
        host = self.hosts[0]
        if host not in self._too_old:
            try:
                cluster = self._request("GET", host + CLUSTER_PATH, None, {}, PASS_OVER_S, stream=False).data
            except urllib3.exceptions.HTTPError, OSError:  # the next request reports a host that is away
                return
            self._too_old[host] = why_too_old(cluster)
        if self._too_old[host]:
            response.close()
            raise Refused(HTTPStatus.CONFLICT, TOO_OLD, self._too_old[host])

    def _remedy(self, attempt: _Attempt) -> str:
        """Return what to do when no host has responded."""
        if "WRONG_VERSION_NUMBER" in str(attempt):  # the host does not use TLS
            return "The agent does not seem to use TLS; use http://HOST:PORT"
        if any(map(self._connections.proxy_for, self.hosts)):
            return "Check the proxy and the address. To connect directly, add the host to NO_PROXY"
        remedy = "Start one with `prime dev` or `prime agent start`, or connect to another with --host"
        if attempt.broken and not self.hosts[0].startswith("https:"):
            remedy += "; if it has a certificate, use https://HOST:PORT"
        return remedy

    def _each(
        self,
        attempt: _Attempt,
        method: str,
        path: str,
        data: bytes | FileBody | None,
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
            shown = self._connections.shown(host)
            try:
                with self._noted_if_slow(shown) if read_s is None else nullcontext():  # others are slow by design
                    response = self._request(method, host + path, data, headers, patience_s, stream=stream)
            except (urllib3.exceptions.HTTPError, OSError) as error:
                if not repeatable and not never_sent(error):
                    text = "The request may have taken effect, so check before you repeat it"
                    raise Unreachable(f"the connection to {shown} was lost: {short(error)}. {text}") from error
                attempt.failures.append(f"{shown}: {short(error)}")
                attempt.broken |= isinstance(error, urllib3.exceptions.ProtocolError)
                continue
            if _can_retry(response, repeatable=repeatable):
                attempt.failures.append(f"{shown}: {_obstacle(response)}")
                attempt.refused = response
                attempt.refuser = host
            elif STALE in response.headers and old is None and host != self.hosts[-1]:
                old = (host, response)
            else:
                if old is not None:
                    old[1].close()
                return self._prefer(host, response)
        return None if old is None else self._prefer(*old)

    def _request(
        self,
        method: str,
        url: str,
        data: bytes | FileBody | None,
        headers: Mapping[str, str],
        read_s: float,
        *,
        stream: bool,
    ) -> urllib3.BaseHTTPResponse:
        sent = {"Content-Type": "application/json", "User-Agent": USER_AGENT, "Prime-User": _ascii(self.user)}
        sent.update(headers)
        if self.token:
            sent["Authorization"] = f"Bearer {self.token}"
        return self._connections.request(method, url, data, sent, limit_s=self.limit_s, read_s=read_s, stream=stream)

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
            self._notify_once(f"{host} has not found a leader yet, so it has no data to show")
        if response.headers.get(wording.HEADER) == wording.PLAIN:
            wording.choose_wording(plain=True)
        if TIME_AHEAD in response.headers:
            self._notify_once("the scheduler's clock is ahead, which delays schedules; see `prime cluster clock`")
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

    def copy(self, *, prefer: str = "") -> Self:
        """Return another client of the same agents, for another thread or with another preference."""
        return type(self)(
            list(self.hosts),
            self.user,
            self.limit_s,
            token=self.token,
            notify=self.notify,
            ca=self.ca,
            known=self.known,
            proxies=self.proxies,
            prefer=prefer,
        )


def _is_passing(error: ClientError) -> bool:
    """Return whether the error may be temporary: an agent is away or stopping."""
    return isinstance(error, Unreachable) or (isinstance(error, Refused) and error.status in UNAVAILABLE)


def _ascii(text: str) -> str:
    """Return the text with `?` for each character that a header cannot carry."""
    return "".join(character if " " <= character <= "~" else "?" for character in text)


def parse_events(data: Iterator[bytes]) -> Iterator[Event]:
    """Parse the events in a stream that is split anywhere (WHATWG HTML, 9.2.6), as far as agents use the format."""
    unfinished = b""
    for piece in data:
        whole, _, unfinished = (unfinished + piece).rpartition(b"\n\n")
        found = _fields(f"{whole.decode(errors='replace')}\n\n")
        if found:
            ids, names, texts = zip(*found, strict=True)
            values = json.loads(f"[{','.join(texts)}]", object_hook=JsonObject)  # far faster than one call for each
            events = list(map(Event, names, values, ids, [True] * len(found), strict=True))
            events[-1].has_next = False
            yield from events


def _fields(text: str) -> list[tuple[str, str, str]]:
    """Return the id, name and data of each event in a text that ends with a whole event."""
    usual = re.findall(_USUAL_EVENT, text)
    if len(usual) * _USUAL_LINES == text.count("\n"):
        return usual
    return list(filter(None, map(_fields_of_one, text.split("\n\n"))))


def _fields_of_one(block: str) -> tuple[str, str, str] | None:
    fields: dict[str, list[str]] = {}
    for line in block.split("\n"):
        name, colon, value = line.partition(":")
        if name and colon:
            fields.setdefault(name, []).append(value.removeprefix(" "))
    if "data" not in fields:
        return None
    return fields.get("id", [""])[-1], fields.get("event", ["message"])[-1], "\n".join(fields["data"])


def _can_retry(response: urllib3.BaseHTTPResponse, *, repeatable: bool) -> bool:
    """Return whether a retry is safe and useful: nothing was done or it is repeatable, and the result may change."""
    if response.status == TOO_MANY:
        return _code(response) == TOO_OFTEN
    if response.status == INTERNAL and not _code(response):  # some proxies send this if they cannot connect
        return repeatable
    return response.status in UNAVAILABLE and (repeatable or _code(response) in NOTHING_DONE)


def _code(response: urllib3.BaseHTTPResponse) -> str:
    """Return the code of an agent's problem, "" for any other response."""
    try:
        return str(json.loads(response.data)["code"])
    except ValueError, KeyError, TypeError, urllib3.exceptions.HTTPError, OSError:
        return ""


def _obstacle(response: urllib3.BaseHTTPResponse) -> str:
    """Return in a few words why a host cannot serve a request now."""
    code = _code(response)
    if code == "unreachable":  # another agent is, not this host
        return str(json.loads(response.data).get("detail", code)).partition(";")[0]
    return code or "not ready"


def _retry_after_s(response: urllib3.BaseHTTPResponse) -> float:
    value = response.headers.get("Retry-After", "")
    return float(value) if value.isdecimal() else AGAIN_S


def _raise_problem(response: urllib3.BaseHTTPResponse, host: str) -> None:
    """Raise Refused or Unreachable unless an agent has carried out the request. host: as messages show it."""
    if response.status < 300:
        if response.headers.get("Content-Type", "").startswith("text/html"):
            raise Unreachable(
                f"the response from {host} is a web page. Check the address. If it is a login: {NO_LOGIN}"
            )
        return
    if response.status < 400:
        location = response.headers.get("Location", "another address").partition("?")[0]  # a login has secrets there
        if "/api/v1/" in location:  # as from a load balancer that only accepts https://
            raise Unreachable(f"{host} is not an agent: it redirects to {location}. Pass that address with --host")
        raise Unreachable(f"{host} redirects to {location}, probably for a login at a proxy: {NO_LOGIN}")
    try:
        problem = json.loads(response.data)
        if "reason" in problem:  # from /readyz
            raise Refused(response.status, "not_ready", problem["reason"])
        raise Refused(
            response.status,
            problem["code"],
            problem["detail"],
            problem.get("problems", ()),
            problem.get("project", ""),
            problem.get("hint", ""),
        )
    except ValueError, KeyError, TypeError:
        text = f"HTTP {response.status} {response.reason} from {host}, sent by a proxy or another server, not an agent"
        advice = PROXY_ADVICE.get(response.status)
        raise Refused(response.status, "http_error", f"{text}: {advice}" if advice else text) from None


def path(*parts: str) -> str:
    """Return `/api/v1/...` with each part quoted. Bytes that are not Unicode, as in a Latin-1 name, become `?`."""
    return "/api/v1/" + "/".join(quote(part, safe="", errors="replace") for part in parts)


def _with(where: ApiPath, parameters: Mapping[str, object]) -> str:
    base = where if isinstance(where, str) else path(*where)
    values = {key: str(value).lower() if isinstance(value, bool) else value for key, value in parameters.items()}
    present = {key: value for key, value in values.items() if value is not None}
    return f"{base}?{urlencode(present, doseq=True, errors='replace')}" if present else base
