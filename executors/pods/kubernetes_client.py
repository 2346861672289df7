"""The client of the Kubernetes API server: blocking calls that return values or raise an `ExecutorError`.

Only this module uses the `kubernetes` SDK. Importing it is slow, so `executors.kubernetes` does that in `open`. The SDK
provides the configuration (kubeconfig, contexts, service accounts, renewed credentials, TLS, proxies) and the
connection. Requests and responses are plain JSON, because the SDK's models drop unknown fields.

The SDK renews only credentials with a known expiry. After a 401 the client therefore loads the configuration again.
"""

from __future__ import annotations

import json
import logging
import os
import socket
import threading
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from datetime import UTC, datetime
from http import HTTPStatus
from typing import Any, Final
from urllib.parse import urlsplit

import urllib3
from kubernetes import client, config
from kubernetes.client.exceptions import ApiException

from executors.container_common import in_time
from executors.errors import Busy, Denied, EngineUnreachable, ExecutorError, NoRoom, Unsettled
from executors.pods.kubernetes_manifest import (
    CONTAINER,
    FINALIZER,
    RETURNED_BYTES_MAX,
    RETURNER,
    secret_manifest,
    selector,
)
from executors.pods.kubernetes_parse import ENDED_ANNOTATION, Pod, parse_pod

CONNECT_TIMEOUT_S: Final = 5.0
READ_BYTES: Final = 64 * 1024
PAGE: Final = 500  # pods in one response
BUSY_S_MAX: Final = 60.0
CONFLICT_S: Final = 0.2  # pause after another write came first
RENEW_S: Final = 2.0  # at least, between two loads of the credentials: a load may run a program
_MERGE: Final = "application/strategic-merge-patch+json"
_DENIED: Final = frozenset({HTTPStatus.UNAUTHORIZED, HTTPStatus.FORBIDDEN})
# Refusals of a creation with the general reason `Forbidden`: only the message identifies them.
_NO_QUOTA: Final = "exceeded quota: "
_NOT_READY: Final = ("status unknown for quota: ", "not yet ready to handle request")  # for the first seconds
# Reasons of a Status (`metav1.StatusReason`).
_ALREADY_EXISTS: Final = "AlreadyExists"
_CONFLICT: Final = "Conflict"
_NOT_FOUND: Final = "NotFound"
Query = tuple[tuple[str, str], ...]

_log = logging.getLogger(__name__)


class Refused(ExecutorError):
    """A request that the API server refused. status: of HTTP; why: the Status object's reason, such as `NotFound`.

    One HTTP status has several reasons: 409 can mean that a name is taken, or that two writes coincided.
    """

    def __init__(self, message: str, status: int, why: str) -> None:
        super().__init__(message)
        self.status = status
        self.why = why


class Streaming:
    """A streamed response. `hang_up` may be called from another thread."""

    def __init__(self, response: urllib3.HTTPResponse, operation: str) -> None:
        self._response = response
        self._operation = operation
        self._chunks = response.stream(READ_BYTES)

    def read(self) -> bytes:
        """Return the next bytes; empty at the end. Raises EngineUnreachable if the stream breaks or stays silent."""
        with _reaching(self._operation):
            return next(self._chunks, b"")

    def allow_silence(self) -> None:
        """Let `read` wait without a time limit, if `hang_up` can end it: through a TLS proxy it cannot."""
        connection = self._response.connection
        if connection is not None and isinstance(connection.sock, socket.socket):
            connection.sock.settimeout(None)

    def hang_up(self) -> None:
        """Make a pending `read` return."""
        with suppress(OSError, RuntimeError, ValueError):  # it has ended by itself, so no read is pending
            self._response.shutdown()

    def close(self) -> None:
        """Close the connection without reading the rest, which may be endless."""
        self._response.close()


class KubernetesClient:
    """A connection to one API server. Its methods are thread-safe. Raises EngineUnreachable.

    Args:
        context: of the kubeconfig; "" = its current one, or the service account of the agent's own pod.
        timeout_s: for one response.
        connections: kept open.
    """

    def __init__(self, context: str, *, timeout_s: float, connections: int) -> None:
        self._file = os.environ.get("KUBECONFIG")
        self._in_pod = bool(os.environ.get("KUBERNETES_SERVICE_HOST")) and not (self._file or context)
        self._context = context
        self._connections = connections
        settings = self._load()
        self.url = str(settings.host)
        self.denied = False  # set by each request that raises Denied; the caller resets it
        self._timeout = (CONNECT_TIMEOUT_S, timeout_s)
        self._api = client.ApiClient(settings)
        self._renewing = threading.Lock()
        self._renew_after_s = 0.0

    def _load(self) -> client.Configuration:
        """Read the configuration with its current credentials. Raises EngineUnreachable."""
        settings = client.Configuration()
        try:
            if not self._in_pod:
                # The context is kept: a later `kubectl config use-context` must not move this agent.
                self._context = self._context or config.list_kube_config_contexts(self._file)[1]["name"]
                config.load_kube_config(self._file, context=self._context, client_configuration=settings)
            else:
                config.load_incluster_config(client_configuration=settings)
        except Exception as error:  # any error of the parsers, or of the programs named in a kubeconfig
            raise EngineUnreachable(
                f"no Kubernetes is configured ({error}): set KUBECONFIG, or run the agent in a pod with an account"
            ) from error
        settings.retries = False  # the caller decides what to retry
        settings.keep_alive = True
        settings.connection_pool_maxsize = self._connections
        return settings

    def _renew(self, refused: client.ApiClient) -> bool:
        """Replace the connections that got a 401 by ones with the current credentials. Returns whether that is done."""
        if not self._renewing.acquire(timeout=CONNECT_TIMEOUT_S):  # the program that provides them hangs
            return False
        try:
            if self._api is refused and time.monotonic() >= self._renew_after_s:
                self._reconnect()
                self._renew_after_s = time.monotonic() + RENEW_S
            return self._api is not refused
        finally:
            self._renewing.release()

    def _reconnect(self) -> None:
        try:
            settings = self._load()
        except EngineUnreachable as error:
            why = str(error)
        else:
            if settings.host != self.url:  # there, a pod that runs would seem to be gone (P3)
                why = f"the kubeconfig now names the server {settings.host}; restart the agent to use that"
            elif not (settings.api_key or settings.cert_file):  # as an anonymous user it would never get a 401 again
                why = "the kubeconfig, or the program that it names, provides none"
            else:
                self._api = client.ApiClient(settings)  # open streams keep their connections
                return
        _log.info("the credentials for Kubernetes cannot be renewed", extra={"error": why})

    def close(self) -> None:
        """Close all connections."""
        self._api.close()

    # ---- requests

    def _send(
        self,
        operation: str,
        method: str,
        path: str,
        query: Query,
        body: Any,
        content: str,
        timeout: tuple[float, float],
        not_after_s: float = float("inf"),
    ) -> urllib3.HTTPResponse:
        """Send a request and return a successful response. After a 401, send it once more with renewed credentials.

        Raises EngineUnreachable, Busy, Denied, Unsettled, Refused; StartRefused after `not_after_s` (CLOCK_BOOTTIME).
        """
        for may_renew in (True, False):
            api = self._api
            headers = {"Accept": "application/json, */*", "Content-Type": content}
            with _reaching(operation, self.url):
                request = api.param_serialize(
                    method,
                    path,
                    query_params=list(query),
                    header_params=headers,
                    body=body,
                    auth_settings=["BearerToken"],
                )
                in_time(not_after_s)  # only now: getting the credentials can take long (P3)
                response: urllib3.HTTPResponse = api.call_api(*request, _request_timeout=timeout).response
                if response.status < HTTPStatus.BAD_REQUEST:
                    return response
                why, message = _status_of(response.data)
            if not (may_renew and response.status == HTTPStatus.UNAUTHORIZED and self._renew(api)):
                break
        failure = _failure(operation, response.status, why, message, response.headers, creating=method == "POST")
        if isinstance(failure, Denied):
            self.denied = True
        raise failure

    def _ask(
        self,
        operation: str,
        method: str,
        path: str,
        query: Query = (),
        body: Any = None,
        content: str = "application/json",
        not_after_s: float = float("inf"),
    ) -> dict[str, Any]:
        response = self._send(operation, method, path, query, body, content, self._timeout, not_after_s)
        with _reaching(operation, self.url):
            found: dict[str, Any] = json.loads(response.data)
        return found

    # ---- pods

    def pod(self, namespace: str, object_name: str) -> Pod | None:
        """Return the Pod of that name; None = there is none."""
        try:
            return parse_pod(self._ask(f"looking for pod {object_name}", "GET", _pods(namespace, object_name)))
        except Refused as error:
            if error.why == _NOT_FOUND:
                return None
            raise

    def create_pod(self, namespace: str, manifest: Mapping[str, Any], not_after_s: float = float("inf")) -> Pod | None:
        """Create a Pod. Returns None if the name is taken. Raises StartRefused after `not_after_s` (CLOCK_BOOTTIME)."""
        operation = f"creating pod {manifest['metadata']['name']} in {namespace}"
        try:
            return parse_pod(self._ask(operation, "POST", _pods(namespace), body=manifest, not_after_s=not_after_s))
        except Refused as error:
            if error.why == _ALREADY_EXISTS:
                return None
            raise

    def create_secret(self, pod: Pod, values: Mapping[str, bytes], not_after_s: float = float("inf")) -> bool:
        """Create the Secret that the Pod waits for. Returns False if it exists. Raises as `create_pod`."""
        manifest = secret_manifest(pod.secret, pod.object_name, pod.uid, values)
        path = f"/api/v1/namespaces/{pod.namespace}/secrets"
        try:
            self._ask(
                f"creating the secret of pod {pod.object_name}", "POST", path, body=manifest, not_after_s=not_after_s
            )
        except Refused as error:
            if error.why == _ALREADY_EXISTS:
                return False
            raise
        return True

    def end_pod(self, pod: Pod, why: str, grace_s: int) -> None:
        """Delete exactly this Pod, so that its node ends it, SIGTERM first. why: see `ENDED_ANNOTATION`."""
        if pod.ended_by_agent is None and pod.deleted_ms is None:
            self._change(pod, {"annotations": {ENDED_ANNOTATION: why}})
        self._delete(pod, grace_s)

    def remove_pod(self, pod: Pod) -> None:
        """Remove exactly this Pod at once, after its outcome was read or because it cannot begin."""
        self._change(pod, {"$deleteFromPrimitiveList/finalizers": [FINALIZER]})
        self._delete(pod, 0)

    def _change(self, pod: Pod, metadata: Mapping[str, Any]) -> None:
        body = {"metadata": {"uid": pod.uid, **metadata}}  # a Pod with another UID is not changed
        path = _pods(pod.namespace, pod.object_name)
        with self._unless_gone(pod):
            self._ask(f"changing pod {pod.object_name}", "PATCH", path, body=body, content=_MERGE)

    def _delete(self, pod: Pod, grace_s: int) -> None:
        body = {"preconditions": {"uid": pod.uid}, "gracePeriodSeconds": grace_s}
        with self._unless_gone(pod):
            self._ask(f"deleting pod {pod.object_name}", "DELETE", _pods(pod.namespace, pod.object_name), body=body)

    @contextmanager
    def _unless_gone(self, pod: Pod) -> Iterator[None]:
        """Ignore a refusal if exactly this Pod is gone. Raises Busy if it exists and another write came first."""
        try:
            yield
        except Refused as error:
            if error.why == _NOT_FOUND:
                return
            if error.status not in (HTTPStatus.CONFLICT, HTTPStatus.UNPROCESSABLE_ENTITY):
                raise
            now = self.pod(pod.namespace, pod.object_name)
            if now is None or now.uid != pod.uid:
                return
            if error.why == _CONFLICT:
                raise Busy(str(error), CONFLICT_S) from error
            raise

    def pods(self, namespace: str, labels: str) -> list[Pod]:
        """Return all pods with these labels (`kubernetes_manifest.selector`)."""
        found: list[Pod] = []
        after = ""
        while True:
            query = (("labelSelector", labels), ("limit", str(PAGE)), ("continue", after))
            page = self._ask(f"listing pods in {namespace}", "GET", _pods(namespace), query)
            found += map(parse_pod, page["items"])
            after = page["metadata"].get("continue") or ""
            if not after:
                return found

    # ---- streams

    def version(self, namespace: str) -> str:
        """Return the resource version from which a watch reports everything that happens from now on."""
        page = self._ask(f"listing pods in {namespace}", "GET", _pods(namespace), (("limit", "1"),))
        return str(page["metadata"]["resourceVersion"])

    def watch(self, namespace: str, version: str, lasts_s: int) -> Streaming:
        """Stream the changes of attempts' pods after `version`, as lines of JSON. Raises Refused: 410 = too old."""
        query = (
            ("watch", "1"),
            ("labelSelector", selector({})),
            ("resourceVersion", version),
            ("allowWatchBookmarks", "true"),
            ("timeoutSeconds", str(lasts_s)),
        )
        operation = f"watching pods in {namespace}"
        timeout = (CONNECT_TIMEOUT_S, lasts_s + CONNECT_TIMEOUT_S)
        return Streaming(
            self._send(operation, "GET", _pods(namespace), query, None, "application/json", timeout), operation
        )

    def logs(self, pod: Pod, since_ns: int, silence_s: float, *, follow: bool) -> Streaming:
        """Stream the container's output, each line with its time. follow: until the container ends."""
        query: Query = (("container", CONTAINER), ("timestamps", "true"), ("follow", "true" if follow else "false"))
        if since_ns:  # in whole seconds, as the API requires
            since = datetime.fromtimestamp(since_ns // 10**9, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
            query += (("sinceTime", since),)
        operation = f"reading the log of pod {pod.object_name}"
        path = f"{_pods(pod.namespace, pod.object_name)}/log"
        return Streaming(
            self._send(operation, "GET", path, query, None, "text/plain", (CONNECT_TIMEOUT_S, silence_s)), operation
        )

    def returner_log(self, pod: Pod) -> bytes:
        """Return the log of the sidecar for outputs, once that has ended."""
        limit = str(2 * RETURNED_BYTES_MAX)  # more than base64 needs
        query: Query = (("container", RETURNER), ("follow", "true"), ("limitBytes", limit))
        operation = f"reading the outputs of pod {pod.object_name}"
        path = f"{_pods(pod.namespace, pod.object_name)}/log"
        response = self._send(operation, "GET", path, query, None, "text/plain", self._timeout)
        with _reaching(operation, self.url):
            return response.data

    # ---- checks

    def may(self, namespace: str, verb: str, resource: str) -> bool:
        """Return whether this client has a permission. resource: such as `pods` or `pods/log`."""
        kind, _, part = resource.partition("/")
        asked = {"namespace": namespace, "verb": verb, "resource": kind, "subresource": part}
        path = "/apis/authorization.k8s.io/v1/selfsubjectaccessreviews"
        found = self._ask(
            f"checking permissions in {namespace}", "POST", path, body={"spec": {"resourceAttributes": asked}}
        )
        return bool(found["status"]["allowed"])

    def try_pod(self, namespace: str, manifest: Mapping[str, Any], *, strict: bool = True) -> None:
        """Have a Pod admitted, but not created. Raises NoRoom; Refused, if `strict` also for a misspelt field."""
        query = (("dryRun", "All"), ("fieldValidation", "Strict" if strict else "Ignore"))
        self._ask(f"trying a pod in {namespace}", "POST", _pods(namespace), query, manifest)

    # ---- place

    def namespace_uid(self, namespace: str) -> str:
        """Return the namespace's UID, which is unique across clusters."""
        found = self._ask(f"looking for namespace {namespace}", "GET", f"/api/v1/namespaces/{namespace}")
        return str(found["metadata"]["uid"])

    def own_address(self) -> str | None:
        """Return the address by which this host reaches the API server; None if that runs on this host."""
        url = urlsplit(self.url)
        with _reaching("looking for this host's address", self.url):
            family, kind, _, _, address = socket.getaddrinfo(url.hostname, url.port or 443, type=socket.SOCK_DGRAM)[0]
            with socket.socket(family, kind) as probe:
                probe.connect(address)  # sends nothing
                found = str(probe.getsockname()[0])
        return None if found.startswith("127.") or found == "::1" else found


def _pods(namespace: str, object_name: str = "") -> str:
    return f"/api/v1/namespaces/{namespace}/pods" + (f"/{object_name}" if object_name else "")


@contextmanager
def _reaching(operation: str, url: str = "the API server") -> Iterator[None]:
    try:
        yield
    except (ApiException, urllib3.exceptions.HTTPError, OSError, config.ConfigException) as error:
        why = " ".join(str(error).split())  # the SDK's message has several lines
        raise EngineUnreachable(f"{operation}: {url} does not respond ({why})") from error
    except json.JSONDecodeError as error:
        raise EngineUnreachable(f"{operation}: {url} is not a Kubernetes API: its response is not JSON") from error


def _failure(
    operation: str, status: int, why: str | None, message: str, headers: Mapping[str, str], *, creating: bool
) -> ExecutorError:
    """Return the error for an error response. A refused creation is final: nothing was created.

    Args:
        operation: The operation, for the message.
        status: The HTTP status.
        why: The reason of the Status object. None: the response has none, so a proxy has sent it.
        message: The message.
        headers: Of the response.
        creating: The request was to create something.
    """
    text = f"{operation}: the API server responded with {status}: {message}"
    if status == HTTPStatus.TOO_MANY_REQUESTS:
        after = headers.get("Retry-After", "")
        return Busy(text, min(float(after), BUSY_S_MAX) if after.isdigit() else 1.0)
    if status == HTTPStatus.SERVICE_UNAVAILABLE:
        return EngineUnreachable(text)
    if creating and why == _CONFLICT:  # two requests updated one ResourceQuota at the same time: nothing was created
        return Busy(text, CONFLICT_S)
    if creating and why and status == HTTPStatus.FORBIDDEN:
        if any(text in message for text in _NOT_READY):
            return Busy(text, 1.0)
        return NoRoom(text) if _NO_QUOTA in message else Refused(text, status, why)
    if status in _DENIED:
        return Denied(text)
    if why is None or status >= HTTPStatus.INTERNAL_SERVER_ERROR or status == HTTPStatus.REQUEST_TIMEOUT:
        return Unsettled(text)
    return Refused(text, status, why)


def _status_of(data: bytes) -> tuple[str | None, str]:
    """Return reason and message of an error response; the reason is None if it is not a Status object."""
    try:
        found = json.loads(data)
        if found["kind"] == "Status":
            return str(found.get("reason") or ""), str(found.get("message") or "")
    except ValueError, KeyError, TypeError:
        pass
    return None, data[:500].decode(errors="replace").strip()
