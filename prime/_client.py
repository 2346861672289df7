"""A client of the HTTP API that needs only the standard library."""

from __future__ import annotations

import itertools
import json
import math
import os
import shutil
import ssl
import sys
import tempfile
import time
import uuid
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from datetime import date, datetime, timedelta
from email.message import Message
from enum import Enum
from http.client import HTTPException, HTTPResponse
from numbers import Integral
from pathlib import Path
from typing import IO, Any, Final
from urllib.error import HTTPError, URLError
from urllib.parse import quote, urlencode, urlsplit
from urllib.request import HTTPSHandler, ProxyHandler, Request, build_opener

from prime import _values
from prime._agent_versions import CLUSTER_PATH, TOO_OLD, needs_version_check, why_too_old
from prime._basics import TABLES, UPLOADED, Fail, File
from prime._contract import IDLE, VALUE_BYTES_MAX, lacks_outputs

TEMPORARY: Final = (429, 502, 503, 504)
WAIT_S: Final = 10  # of one request that waits for a run; Envoy ends a request after 15 seconds by default
READ_S: Final = 40  # of silence, before a request fails
QUICK_S: Final = 0.5  # a task keeps its slot for a wait that ends so soon
_PIECE_BYTES: Final = 256 * 1024
_LOOPBACK: Final = ("localhost", "127.0.0.1", "::1")
_Json = dict[str, Any]


class RequestFailed(Exception):
    """A request was rejected, or no agent responded (`status` is 0). `code` is the API error code."""

    def __init__(self, message: str, status: int = 0, code: str = "") -> None:
        super().__init__(message)
        self.status = status
        self.code = code


class RunFailed(Exception):
    """A run finished without a return value. `run` holds its API representation.

    `error` is a failed run's exception or `prime.Fail` message. It is None inside a task, which may not read logs.
    """

    def __init__(self, message: str, run: dict[str, Any] | None = None, error: str | None = None) -> None:
        super().__init__(message)
        self.error = error
        self.run = run or {}


class _Upload:
    """An open file as the body of a request. Each attempt to send it starts at its beginning."""

    def __init__(self, file: IO[bytes], size: int) -> None:
        self._file = file
        self.size = size

    def __iter__(self) -> Iterator[bytes]:
        self._file.seek(0)
        modified_ns = os.fstat(self._file.fileno()).st_mtime_ns
        for _offset in range(0, self.size, _PIECE_BYTES):
            piece = self._file.read(_PIECE_BYTES)
            if os.fstat(self._file.fileno()).st_size != self.size:  # before the last piece, so that no agent keeps it
                raise RequestFailed(f"{self._file.name} changed during the upload; try again when it is complete")
            yield piece
        if os.fstat(self._file.fileno()).st_mtime_ns != modified_ns:  # not an error, because a touch changes no data
            risk = "so the run may get a mix of old and new data; upload a copy"
            _print_warnings([f"warning: {self._file.name} was modified during the upload, {risk}"])


class Client:
    """A client for one project's runs, with automatic failover between agents.

    Inside a job with `api: true`, the client uses the task API and needs no arguments.

    Args:
        project: defaults to the task's project.
        hosts: agent addresses, as a list or comma-separated string. Default: PRIME_HOST, then this machine.
        token: defaults to PRIME_TOKEN, then the contents of PRIME_TOKEN_FILE.
        ca: the agents' CA certificate file. Default: PRIME_CA, then the system CAs.
        patience_s: how long to retry a request while no agent can serve it.
    """

    def __init__(
        self,
        project: str = "",
        hosts: str | Sequence[str] = "",
        *,
        token: str = "",
        ca: str = "",
        patience_s: float = 300,
    ) -> None:
        api = None if hosts or token else os.environ.get("PRIME_API")
        if api == "":
            raise ValueError("this task cannot reach its agent: the executor knows no address for callbacks")
        project = project or (os.environ.get("PRIME_PROJECT", "") if api else "")
        if not project:
            raise ValueError("expected the name of a project; only a task of a job with `api: true` needs none")
        self._in_task = bool(api)
        hosts = hosts or api or os.environ.get("PRIME_HOST") or "127.0.0.1:9100"
        listed = [host.strip().rstrip("/") for host in (hosts.split(",") if isinstance(hosts, str) else hosts)]
        self._hosts = [host if "://" in host else f"http://{host}" for host in listed if host]
        if not self._hosts or not all(host.startswith(("http://", "https://")) for host in self._hosts):
            raise ValueError(f"expected addresses such as https://10.0.0.1:9100, got {hosts!r}")
        token = token or os.environ.get("PRIME_TOKEN", "")
        file = os.environ.get("PRIME_TOKEN_FILE")
        self._token = "" if api else (token or (Path(file).read_text() if file else "")).strip()
        if any(host.startswith("https://") for host in self._hosts):
            self._tls = ssl.create_default_context(cafile=ca or os.environ.get("PRIME_CA") or None)
        else:  # reading the system's certificates takes longer than a request
            self._tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self._patience_s = patience_s
        self._current = 0
        self._too_old: dict[str, str] = {}  # by checked host: its error, or ""
        self.project = project

    def run(
        self,
        job: str,
        *,
        at: str | datetime | None = None,
        params: Mapping[str, Any] | None = None,
        key: str = "",
        partition: str | int | uuid.UUID | None = None,
        params_from: str = "",
        start_at: str | datetime | timedelta | None = None,
    ) -> str:
        """Start a run of an applied job, and return its id. Raises RequestFailed.

        Args:
            at: the run's logical time, including a time zone. Default: now. A future one needs `start_at`.
            start_at: when the run starts: a time with a time zone, up to 31 days ahead, "now", or a delay: "+90m" or a
                `timedelta`. With `key`, use a delay, because the current time changes in a retry.
            params: each `prime.File` among them is uploaded first, which can raise OSError.
            params_from: the id of an earlier run of the job, which supplies the params and files that `params` lacks.
            key: an idempotency key. The same key returns the same run, even across processes (P2).
            partition: the partition key, if the job is partitioned.
        """
        if partition is not None:
            job = f"{job}.{_partition_key(partition)}"
        path = f"projects/{quote(self.project, safe='')}/jobs/{quote(job, safe='')}"
        body: dict[str, Any] = {"params": {name: self._param(path, value) for name, value in (params or {}).items()}}
        if params_from:
            body["params_from"] = params_from
        if at is not None:
            body["scheduled_at"] = _plain(at)
        if isinstance(start_at, timedelta):
            body["start_at"] = f"+{max(0, math.ceil(start_at.total_seconds()))}s"
        elif start_at is not None:
            body["start_at"] = _plain(start_at)
        for name, value in body["params"].items():
            _check_json(name, value)
        accepted = self.request(f"{path}/runs", body, key=key or str(uuid.uuid4()))
        _print_warnings(accepted["notes"])
        return str(accepted["run"]["id"])

    def _param(self, job_path: str, value: object) -> object:
        """Return the value of a param as JSON. Raises RequestFailed, and OSError if a file cannot be read."""
        if isinstance(value, Path):
            raise TypeError(f"a param cannot be a path; use prime.File({str(value)!r}) to upload the file, or a string")
        if not isinstance(value, File):
            return _plain(value)
        with value.path.open("rb") as file:
            if (size := file.seek(0, os.SEEK_END)) > VALUE_BYTES_MAX:
                text = f"{value.path} has {size} bytes, and the limit for an upload is {VALUE_BYTES_MAX // 2**20} MiB"
                raise RequestFailed(text, 413, "too_large")
            name = quote(value.path.name, safe="", errors="replace")
            upload = self._request(f"{job_path}/uploads?name={name}", _Upload(file, size), key="upload")
        if TABLES:  # it is a task
            UPLOADED.add(os.path.realpath(value.path))
        return upload

    def runs(
        self, job: str, *, params: Mapping[str, Any] | None = None, state: str = "", limit: int = 20
    ) -> list[dict[str, Any]]:
        """Return a job's newest runs, as dicts with keys such as `id`, `name`, `params` and `state`.

        Args:
            params: only runs with these values. A string also matches an element of a list, and a list matches runs
                that have all its elements. Files are compared by name.
            state: only runs in this state, such as "failed".
        """
        query = [("project", self.project), ("job", job), ("limit", str(min(limit, 1000))), ("consistent", "true")]
        query += [("state", state)] if state else []
        for name, wanted in (params or {}).items():
            for value in wanted if isinstance(wanted, list | tuple) else [wanted]:
                one = value.path.name if isinstance(value, File) else _plain(value)
                query.append(("param", f"{name}={one if isinstance(one, str) else json.dumps(one)}"))
        found: list[dict[str, Any]] = []
        cursor: list[tuple[str, str]] = []
        while len(found) < limit:
            page = self.request(f"runs?{urlencode([*query, *cursor])}")
            found += page["runs"]
            if page["notes"] and not found:
                raise ValueError("; ".join(page["notes"]))
            if page["unchecked"]:
                sys.stderr.write(f"warning: the params of {page['unchecked']} runs of {job} are unavailable\n")
            if page["next_cursor"] is None:
                break
            cursor = [("cursor", page["next_cursor"])]
        return found[:limit]

    def result(self, run_id: str, *, timeout_s: float | None = None) -> Any:
        """Wait for a run and return its task's return value: a list with `for_each`, or None if skipped.

        The value is JSON, with other types converted to strings. Raises RunFailed, RequestFailed or TimeoutError.
        A timeout does not stop the run.
        """
        return self._read(run_id, timeout_s, exact=False)

    def value(self, run_id: str, *, timeout_s: float | None = None) -> Any:
        """Like `result`, but preserve Python types. Returned files are copied to new temporary folders."""
        return self._read(run_id, timeout_s, exact=True)

    def artifacts(self, run_id: str, *, attempt: int | None = None) -> list[dict[str, Any]]:
        """Return the artifacts of each instance's last attempt, or of the given one. Raises RequestFailed.

        Each entry has `instance`, `attempt`, `files`, `omitted` and `gone`. Like logs, they cannot be read in a task.
        """
        query = "" if attempt is None else f"&attempt={attempt}"
        return list(self.request(f"runs/{quote(run_id, safe='')}/artifacts?consistent=true{query}")["artifacts"])

    def download(
        self, run_id: str, folder: str | os.PathLike[str], *, attempt: int | None = None, timeout_s: float | None = None
    ) -> list[Path]:
        """Wait for a run, whatever its result, and save its artifacts as `folder/INSTANCE/PATH`. Return these paths.

        Masked and omitted files are named on stderr. If some artifacts are gone, this saves the others and then
        raises RequestFailed with the code `gone`. It can also raise TimeoutError or OSError.
        """
        from prime._downloads import PIECE_BYTES, DownloadFolder, caveats, left_behind

        path = f"runs/{quote(run_id, safe='')}"
        run = self._wait(path, time.monotonic() + (float("inf") if timeout_s is None else timeout_s))["run"]
        if not run["finished_at"]:
            raise TimeoutError(f"the run {run_id} of {run['job']} is still {run['state']}")
        found = self.artifacts(run_id, attempt=attempt)

        def archive() -> Iterator[bytes]:
            query = "" if attempt is None else f"&attempt={attempt}"
            url = f"{self._hosts[self._current]}/api/v1/{path}/artifacts/archive?consistent=true{query}"
            try:
                with self._open(url, "GET", None, "") as response:
                    while piece := response.read(PIECE_BYTES):
                        yield piece
            except HTTPError as error:  # the requests for the missing files are repeated, or report the cause
                error.close()
            except (OSError, HTTPException):
                return

        def fetch(one: dict[str, Any], file: str, into: IO[bytes]) -> None:
            place = f"{quote(one['instance'], safe='')}/{quote(file)}"
            self._request(f"{path}/artifacts/{place}?consistent=true&attempt={one['attempt']}", into=into)

        written = DownloadFolder(folder).save(found, archive(), fetch)
        for one in found:
            sys.stderr.writelines(f"warning: {one['instance']}: {line}\n" for line in caveats(one))
        if attempt is None:
            with suppress(RequestFailed):  # such as a list that is too long
                every = self.request(f"{path}/artifacts?all_attempts=true")["artifacts"]
                sys.stderr.writelines(f"note: {line}; see `attempt`\n" for _one, line in left_behind(found, every))
        if gone := next((one for one in found if one["gone"]), None):
            raise RequestFailed(f"the artifacts of {gone['instance']} are gone: {gone['gone']}", 410, "gone")
        return written

    def add_partitions(
        self, name: str, keys: Iterable[Any], *, reactivate: bool = False, namespace: str = "", partial: bool = False
    ) -> list[str]:
        """Add keys to a partition set, and return those that were added. Repeating a call changes nothing.

        If some keys are invalid, this adds the valid ones and then raises RequestFailed.

        Args:
            keys: strings, integers or UUIDs, or a dict that maps each to its first day of data.
            reactivate: also restore removed keys.
            namespace: defaults to the task's namespace, then the only one that has the set.
            partial: also add the valid keys if some dates are unreadable. By default, nothing is added then.
        """
        if isinstance(keys, str | bytes):
            raise TypeError(f"keys: expected a list or a dict, got a string; write [{keys!r}]")
        _warn_about_table(keys)
        days = keys.items() if isinstance(keys, Mapping) else ((key, None) for key in keys)
        add = [{"key": _partition_key(key), "from": _day(day)} for key, day in days]
        body = {"add": add, "reactivate": reactivate}
        return list(self._change_partitions(name, namespace, body, partial=partial)["added"])

    def remove_partitions(
        self, name: str, keys: Mapping[Any, str | date], *, namespace: str = "", partial: bool = False
    ) -> list[str]:
        """Stop running keys after their last day, and return those that changed.

        If a key is misspelled, this removes the other keys and then raises RequestFailed.

        Args:
            keys: maps each key to its last day of data, inclusive.
            partial: as for `add_partitions`.
        """
        if not hasattr(keys, "items") or None in keys.values():
            raise TypeError('keys: expected a dict with the last day of each key, such as {"acme": "2026-03-31"}')
        remove = [{"key": _partition_key(key), "to": _day(day)} for key, day in keys.items()]
        return list(self._change_partitions(name, namespace, {"remove": remove}, partial=partial)["removed"])

    def partitions(self, name: str, *, namespace: str = "") -> list[dict[str, Any]]:
        """Return a set's keys, including removed ones, as dicts with `key`, `from`, `to` and `active`."""
        return list(self.request(f"{self._set_path(name, namespace)}?consistent=true")["keys"])

    def _change_partitions(self, name: str, namespace: str, body: _Json, *, partial: bool) -> Any:
        response = self.request(self._set_path(name, namespace), {**body, "partial": partial}, key=str(uuid.uuid4()))
        sys.stderr.writelines(f"{note}\n" for note in response["notes"])
        return response

    def _set_path(self, name: str, namespace: str) -> str:
        project = f"projects/{quote(self.project, safe='')}"
        namespace = namespace or (os.environ.get("PRIME_NAMESPACE", "") if self._in_task else "")
        if not namespace:
            sets = self.request(f"{project}/partitions?consistent=true")["sets"]
            found = [one["namespace"] for one in sets if one["name"] == name] or [*self.request(project)["namespaces"]]
            if len(found) != 1:
                raise ValueError(f"cannot tell which namespace has the set {name}; pass `namespace`")
            namespace = found[0]
        return f"{project}/namespaces/{quote(namespace, safe='')}/partitions/{quote(name, safe='')}"

    def _read(self, run_id: str, timeout_s: float | None, *, exact: bool) -> Any:
        path = f"runs/{quote(run_id, safe='')}"
        answer = self._wait(path, time.monotonic() + (float("inf") if timeout_s is None else timeout_s))
        run = answer["run"]
        if not run["finished_at"]:
            raise TimeoutError(f"the run {run_id} of {run['job']} is still {run['state']}")
        if run["state"] == "skipped":
            return None
        if run["state"] != "success":
            message = f"the run {run_id} of {run['job']} is {run['state']}; see `prime run show {run_id}`"
            raise RunFailed(message, run, answer.get("error"))
        if (task := _last_task(run)) is None:
            return _values.decode({})
        if task["state"] != "success":  # a skipped last step
            return None
        query = f"consistent=true&instance={quote(task['name'], safe='')}{'&brief=true' if exact else ''}"
        found = {one["instance"]: one for one in self.request(f"{path}/outputs?{query}")["outputs"]}
        items = [one for one in run["instances"] if one["item_of"] == task["name"] and not one["dropped"]]
        instances = [one for one in items if one["item"] != IDLE] if task["for_each"] else [task]
        values = [self._value(run, one, found.get(one["name"]), exact=exact) for one in instances]
        return values if task["for_each"] else values[0]

    def _value(self, run: _Json, instance: _Json, found: _Json | None, *, exact: bool) -> Any:
        """Return the value of a task or an item. found: its entry in the outputs of the run."""
        name = instance["name"]
        lacks = f"the run {run['id']} of {run['job']} has no value"
        if instance["state"] != "success":
            return None
        if found is None:
            raise RunFailed(f"{lacks}: {name} was marked as successful", run)
        about = found.get("value")
        facts: dict[str, str] = next(
            (one["facts"] for one in instance["attempts"] if one["number"] == found["attempt"]), {}
        )
        if about is None and lacks_outputs(facts, found["note"]):  # such as one with a secret
            raise RunFailed(f"{lacks}: {found['note']}", run)
        if not exact and (about is None or found["outputs"]):
            return _values.decode(found["outputs"])
        if about is not None and about["gone"]:
            raise RunFailed(f"{lacks}: that of {name} is gone: {about['gone']}", run)
        if not exact:
            raise RunFailed(f"{lacks} in JSON: that of {name} is too large or too deep; use Client.value", run)
        with tempfile.TemporaryFile() as file:
            self._request(f"runs/{run['id']}/value?consistent=true&instance={quote(name, safe='')}", into=file)
            file.seek(0)
            try:
                return _values.decode(json.load(file)) if about is None else _values.load(file)
            except Fail as error:
                raise RunFailed(f"the value of the run {run['id']} is not available: {error}", run) from error

    def _wait(self, path: str, until_s: float) -> dict[str, Any]:
        """Return the response of `/wait` when a run has ended, or at a time. A task lends its slot meanwhile."""
        is_lent = False
        wait_s = QUICK_S
        while True:
            wait_s = max(0.0, min(wait_s, until_s - time.monotonic()))
            answer: dict[str, Any] = self.request(f"{path}/wait?timeout={wait_s:.3f}")
            if answer["run"]["finished_at"] or time.monotonic() >= until_s:
                break
            wait_s = WAIT_S
            if self._in_task:  # each time, because another thread may have taken it back
                _lend_slot(self, "waiting")
                is_lent = True
        if is_lent:
            _take_slot(self)
        return answer

    def request(self, path: str, body: Any = None, *, method: str = "", key: str = "") -> Any:
        """Send a request to a path under /api/v1 and return the JSON response. Raises RequestFailed.

        Args:
            method: defaults to POST if there is a body, otherwise GET.
            key: the Idempotency-Key. Without one, a change that may have reached an agent is not sent again.
        """
        return self._request(path, body, method, key)

    def _request(
        self, path: str, body: Any = None, method: str = "", key: str = "", into: IO[bytes] | None = None
    ) -> Any:
        """See `request`. into: gets the bytes of the response, which is no JSON."""
        method = method or ("GET" if body is None else "POST")
        data = body if body is None or isinstance(body, _Upload) else json.dumps(body).encode()
        whole_path = f"/api/v1/{path.lstrip('/')}"
        is_safe = method == "GET" or bool(key)
        until_s = time.monotonic() + self._patience_s
        for number in itertools.count():
            host = self._hosts[self._current]
            try:
                return self._send(host, whole_path, method, data, key, into)
            except HTTPError as error:
                failure = _refusal(error)
                self._refuse_old_agent(host, method, whole_path, error.code, error.headers)
                repeats = error.code in TEMPORARY and (is_safe or error.code == TEMPORARY[0])
                repeats = repeats and failure.code != "too_many_uploads"  # that lasts for up to an hour
            except (OSError, HTTPException, json.JSONDecodeError) as error:
                reason = error.reason if isinstance(error, URLError) else error
                failure = RequestFailed(f"{'the agent' if self._in_task else host}: {reason}")  # PRIME_API is secret
                is_unsent = isinstance(error, URLError)  # connecting or sending has failed
                repeats = (is_safe or is_unsent) and not isinstance(reason, ssl.SSLCertVerificationError)
            if not repeats or time.monotonic() > until_s:
                break
            self._current = (self._current + 1) % len(self._hosts)
            time.sleep(min(0.1 * number, 5))
        raise failure

    def _refuse_old_agent(self, host: str, method: str, path: str, status: int, headers: Message) -> None:
        """Raise RequestFailed if a response is from an agent that is too old for this client."""
        if self._in_task or not needs_version_check(method, path, status, headers):
            return
        if host not in self._too_old:
            try:
                with self._open(host + CLUSTER_PATH, "GET", None, "") as response:
                    cluster = response.read()
            except HTTPError as error:
                error.close()
                return
            except (OSError, HTTPException):  # the next request reports a host that is away
                return
            self._too_old[host] = why_too_old(cluster)
        if self._too_old[host]:
            raise RequestFailed(self._too_old[host], 409, TOO_OLD)

    def _send(
        self, host: str, path: str, method: str, data: bytes | _Upload | None, key: str, into: IO[bytes] | None
    ) -> Any:
        with self._open(host + path, method, data, key) as response:
            self._refuse_old_agent(host, method, path, response.status, response.headers)
            if into is None:
                return json.loads(response.read() or "null")
            into.truncate(into.seek(0))
            shutil.copyfileobj(response, into)
            if response.length:  # reading in pieces does not notice that
                raise ConnectionError("the response is incomplete")
            return None

    def _open(self, url: str, method: str, data: bytes | _Upload | None, key: str) -> HTTPResponse:
        request = Request(url, data, {"Content-Type": "application/json"}, method=method)  # noqa: S310  HTTP, see above
        read_s = READ_S
        if isinstance(data, _Upload):
            request.add_header("Content-Type", "application/octet-stream")
            request.add_header("Content-Length", str(data.size))
            read_s += data.size // 2**20  # the agents first copy it, at 1 MiB a second or more
        elif key:
            request.add_header("Idempotency-Key", key)
        if self._token:
            request.add_unredirected_header("Authorization", f"Bearer {self._token}")
        proxies = ProxyHandler({} if self._in_task or urlsplit(url).hostname in _LOOPBACK else None)
        opener = build_opener(proxies, HTTPSHandler(context=self._tls))
        response: HTTPResponse = opener.open(request, timeout=read_s)
        return response


def _lend_slot(client: Client, state: str) -> None:
    """Lend the slot of this task. Raises RequestFailed."""
    client.request("slot", {"state": state}, method="PUT", key=state)


def _take_slot(client: Client) -> None:
    """Wait until this task has its slot again. Raises RequestFailed."""
    while not client.request("slot", {"state": "working"}, method="PUT", key="working")["has_slot"]:
        pass


def _plain(value: object) -> object:
    if isinstance(value, list | tuple):
        return [_plain(one) for one in value]
    if isinstance(value, Enum):
        return _plain(value.value)
    return value.isoformat() if isinstance(value, date) else value


def _check_json(name: str, value: object) -> None:
    """Raise TypeError for a param that JSON cannot hold."""
    try:
        json.dumps(value)
    except TypeError as error:
        remedy = "convert a set with sorted(), and a Decimal or UUID with str()"
        raise TypeError(f"params.{name} cannot be sent: {error}; {remedy}") from None


def _print_warnings(notes: Iterable[str]) -> None:
    """Print the warnings among some notes. It never raises, because the caller would then start its run again.

    A program may have no stderr, or may have replaced it with an object that only has `write`.
    """
    for note in notes:
        if note.startswith("warning: ") and sys.stderr is not None:
            with suppress(OSError, ValueError):  # stderr is closed
                sys.stderr.write(f"{note}\n")


def _partition_key(key: object) -> str:
    """Return a key as a string. The agent rejects any other type, such as a NULL from a query, but adds the rest."""
    if isinstance(key, str):
        return key
    is_supported = isinstance(key, Integral | uuid.UUID) and not isinstance(key, bool)
    return str(key) if is_supported else f"<{key!r}>"


def _day(value: object) -> str | None:
    """Return a key's date as a string. If it is not a date, such as NaN or NaT, the agent names the key."""
    if isinstance(value, datetime):
        return value.isoformat()[: len("YYYY-MM-DD")]  # pandas.NaT has no `date()`
    return None if value is None else str(value)


def _warn_about_table(keys: object) -> None:
    """Warn about a DataFrame or an indexed Series, because iterating over them rarely gives the keys."""
    if hasattr(keys, "columns"):
        problem = "a DataFrame, so its column names are used as keys; pass one column, such as df['id']"
    elif getattr(getattr(keys, "index", None), "name", None) is not None:
        problem = "a Series with a named index, but its values are used as keys; for keys with dates, pass .to_dict()"
    else:
        return
    sys.stderr.write(f"warning: add_partitions got {problem}\n")


def _refusal(error: HTTPError) -> RequestFailed:
    try:
        with error:
            problem = json.load(error)
        return RequestFailed(problem["detail"], error.code, problem["code"])
    except (OSError, HTTPException, ValueError, LookupError, TypeError):  # from a proxy
        return RequestFailed(f"HTTP {error.code} {error.reason}", error.code)


def _last_task(run: _Json) -> _Json | None:
    """Return the task or the step that gives the value of a run; None if it has several last steps."""
    tasks = [one for one in run["instances"] if one["type"] == "task" and not one["item_of"]]
    if not tasks:
        raise RunFailed(f"the run {run['id']} of {run['job']} has no value: it was imported", run)
    approvals = [instance for instance in run["instances"] if instance["hook_type"] == "approval"]
    awaited = {name for one in (*tasks, *approvals) for name in one["after"]}  # an approval takes over `after`
    task, *others = (one for one in tasks if one["name"] not in awaited)
    return None if others else dict(task)
