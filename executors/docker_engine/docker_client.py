"""The client of the Docker engine: blocking calls that return values of `docker_parse` or raise an `ExecutorError`.

Only this module, `docker_socket` and `docker_logins` use the `docker` SDK. Importing it is slow, so
`executors.docker` does that in `open`.
"""

from __future__ import annotations

import hashlib
import json
import os
import re
import socket
import tarfile
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace
from http import HTTPStatus
from pathlib import Path
from typing import Any

import docker
import docker.auth
import docker.errors
import docker.types
import docker.utils
import requests
import urllib3.exceptions

from executors.base import AttemptSpec
from executors.container_common import NAME_LABEL, NO_SUCH_IMAGE, in_time, parse_time_ns
from executors.container_paths import DATA_DIRECTORY, KEEP_DIRECTORY, WORKSPACE_DIRECTORY, XCOM_DIRECTORY
from executors.docker_engine import docker_logins, docker_socket
from executors.docker_engine.docker_parse import (
    DIGEST_LABEL,
    LIMITS_LABEL,
    Container,
    Image,
    accepted_limits,
    command_paths,
    failure,
    format_time,
    gateway_of,
    in_data_directory,
    parse_container,
    parse_host,
    parse_image,
    pull_error,
)
from executors.errors import (
    EngineUnreachable,
    ExecutorError,
    ImageError,
    NoNetwork,
    RegistryAway,
    StartRefused,
    Unsettled,
)
from executors.privileges import user_of_namespace

CONNECT_TIMEOUT_S = 5.0
UNIX_PREFIX = "unix://"
LOOPBACK = "127.0.0.1"
DEFAULT_URL = f"{UNIX_PREFIX}/var/run/docker.sock"
PULL_SILENCE_S = 300.0  # a pull without any message for this long hangs
LOG_FILES = 5  # log files that the engine keeps; together a little more than the attempt's limit
LOG_FILE_BYTES_MIN = 1024 * 1024
READ_BYTES = 64 * 1024
REMOVAL_LOOK_S = 0.1
KNOWN_COMMANDS_MAX = 1024
DEFAULT_NETWORK = "bridge"
ROOT_DROPS = ("NET_RAW", "MKNOD")  # with these, a container's root could divert the traffic of others, or leave devices


class NameTaken(ExecutorError):
    """Another container got this name after the check for it."""


class DockerClient:
    """A connection to one engine. Its methods are thread-safe. Raises EngineUnreachable.

    Args:
        base_url: such as unix:///var/run/docker.sock; None = from DOCKER_HOST, DOCKER_TLS_VERIFY and DOCKER_CERT_PATH.
        timeout_s: for one response.
        connections: kept open.
    """

    def __init__(self, base_url: str | None, *, timeout_s: float, connections: int) -> None:
        keywords: dict[str, Any] = {"base_url": base_url} if base_url else {**docker.utils.kwargs_from_env()}
        self.url = str(keywords.setdefault("base_url", DEFAULT_URL))
        self._timeout = (CONNECT_TIMEOUT_S, timeout_s)
        self._known_commands: set[tuple[str, tuple[str, ...]]] = set()
        try:
            with self._engine_errors("connecting", final=True):
                if self.url.startswith(UNIX_PREFIX):
                    self._api = docker_socket.connect(self.url, timeout_s=int(timeout_s), connections=connections)
                else:
                    self._api = docker.APIClient(timeout=int(timeout_s), max_pool_size=connections, **keywords)
        except docker.errors.DockerException as error:  # the SDK wraps errors of its request for the version
            raise EngineUnreachable(f"connecting to {self.url}: {error}") from error
        except docker_logins.CONFIG_ERRORS as error:  # the SDK reads the logins too, and its text may quote one
            problem = f"{docker_logins.config_file()} or the engine's response is not valid ({type(error).__name__})"
            raise EngineUnreachable(f"connecting to {self.url}: {problem}") from error
        try:
            with self._engine_errors("asking for the engine's version", final=True):
                info = self._api.info()
        except ExecutorError:
            self._api.close()
            raise
        self._host = parse_host(info)
        self.opened_ns = parse_time_ns(info["SystemTime"]) or 0
        # The engine runs `docker-init --version` to fill this field, and writes N/A if that failed.
        self._has_init = (info.get("InitCommit") or {}).get("ID") != "N/A"
        # `local` keeps all bytes; `json-file` replaces those that are not UTF-8.
        self._log_driver = "local" if "local" in (info.get("Plugins") or {}).get("Log", ()) else "json-file"

    def close(self) -> None:
        """Close all connections."""
        self._api.close()

    @contextmanager
    def _engine_errors(self, operation: str, *, final: bool = False) -> Iterator[None]:
        """Convert errors of the SDK and its HTTP client to an `ExecutorError`. final: see `failure`."""
        try:
            yield
        except docker.errors.APIError as error:
            status = error.status_code or HTTPStatus.INTERNAL_SERVER_ERROR
            raise failure(operation, status, str(error.explanation or error), final=final) from error
        except (requests.RequestException, urllib3.exceptions.HTTPError, OSError) as error:
            raise EngineUnreachable(
                f"{operation}: no engine responds at {self.url} ({error}); check dockerd and DOCKER_HOST"
            ) from error

    # ---- images

    def image(self, name: str) -> Image | None:
        """Return the image with that name or id on the engine; None = missing. Raises ImageError for a bad name."""
        try:
            with self._engine_errors(f"looking for image {name}", final=True):
                data = self._api.inspect_image(name)  # type: ignore[no-untyped-call]  # missing in the stubs
        except ExecutorError as error:
            if _status(error) == HTTPStatus.NOT_FOUND:
                return None
            if _status(error) == HTTPStatus.BAD_REQUEST:
                raise ImageError(str(error)) from error
            raise
        return parse_image(data)

    def pull(self, name: str, is_cancelled: Callable[[], bool]) -> None:
        """Fetch an image from its registry. given_up: called at each step; True ends the pull.

        Raises ImageError, RegistryAway, EngineUnreachable.
        """
        try:
            self._pull(name, is_cancelled)
        except EngineUnreachable as error:
            with self._engine_errors("checking the engine"):
                self._api.ping()
            raise RegistryAway(f"image {name} cannot be pulled: the engine stopped reporting progress") from error

    def _pull(self, name: str, is_cancelled: Callable[[], bool]) -> None:
        repository, tag = docker.utils.parse_repository_tag(name)
        try:
            login = docker_logins.login_for(docker.auth.resolve_repository_name(repository)[0])
        except docker.errors.InvalidRepository as error:
            raise ImageError(f"image {name} cannot be pulled: {error}") from error
        except ImageError as error:
            raise type(error)(f"image {name} cannot be pulled: {error}") from error
        with self._engine_errors(f"pulling image {name}", final=True):
            response = self._api.post(
                self._url("images/create"),
                params={"fromImage": repository, "tag": tag or "latest"},
                headers={"X-Registry-Auth": docker.auth.encode_header(login.fields)} if login.fields else {},
                stream=True,
                timeout=(CONNECT_TIMEOUT_S, PULL_SILENCE_S),
            )
            with response:
                if not response.ok:
                    raise _pull_failure(name, login, _error_message(response), response.status_code)
                for line in response.iter_lines():
                    if message := pull_error(json.loads(line)) if line else "":
                        raise _pull_failure(name, login, message)
                    if is_cancelled():
                        raise ImageError(f"image {name}: the pull was cancelled: no attempt waits for it")

    # ---- containers

    def find(self, name: str) -> Container | None:
        """Return the container with exactly that name; None = there is none."""
        found = self.find_id(name)
        return found if found and found.name == name else None  # the engine also accepts the beginning of an id

    def create(self, spec: AttemptSpec, image: Image, *, network: str, pids_limit: int) -> str:
        """Create the container without starting it. Returns its id.

        Raises NameTaken, ImageError, NoUser, ExecutorError, EngineUnreachable.

        The container gets an init if the engine has one: a plain command as process 1 would ignore SIGTERM and reap no
        orphans. But an init with a missing command starts successfully and ends with 127. A container whose command is
        missing therefore gets no init, so that the engine refuses to start it and gives the reason (P11).
        """
        resources, limits = accepted_limits(spec.resources, self._host)
        spec = replace(spec, resources=resources, labels={**spec.labels, **({LIMITS_LABEL: limits} if limits else {})})
        config = self._host_config(spec, network, pids_limit)
        config["Init"] = self._has_init
        container_id = self._create(spec, image, config)
        if self._has_init and not self._finds_command(container_id, spec, image):
            self.remove(container_id)
            config["Init"] = False
            container_id = self._create(spec, image, config)
        return container_id

    def _create(self, spec: AttemptSpec, image: Image, host_config: Mapping[str, Any]) -> str:
        labels = {**spec.labels, NAME_LABEL: spec.name}
        if image.digest:
            labels[DIGEST_LABEL] = image.digest
        user = user_of_namespace(spec.confinement.user) if spec.confinement and spec.confinement.user else None
        home = {} if user is None else {"HOME": "/tmp"}  # noqa: S108  the container's; the image has no home for the user
        try:
            with self._engine_errors(f"creating container {spec.name}", final=True):
                response = self._api.create_container(
                    spec.image,
                    command=list(spec.command) or None,
                    entrypoint=None if spec.entrypoint is None else (list(spec.entrypoint) or [""]),
                    name=spec.name,
                    user=None if user is None else f"{user.uid}:{user.gid}",
                    environment={**home, **spec.environment},
                    labels=labels,
                    working_dir=spec.working_directory or None,
                    host_config=host_config,
                    stop_timeout=int(spec.stop_grace_s),
                    use_config_proxy=False,  # the environment is exactly the compiled one, without this host's proxies
                )
        except ExecutorError as error:
            if _status(error) == HTTPStatus.CONFLICT:
                raise NameTaken(str(error)) from error
            if isinstance(error.__cause__, docker.errors.ImageNotFound):
                raise ImageError(
                    f"image {spec.image} was removed from this engine before its container was made"
                ) from error
            raise
        return str(response["Id"])

    def _host_config(self, spec: AttemptSpec, network: str, pids_limit: int) -> dict[str, Any]:
        memory = spec.resources.memory_bytes
        cores = spec.resources.cpu_cores
        limits: dict[str, Any] = {}
        if memory is not None:
            limits |= {"mem_limit": memory, "memswap_limit": memory}  # equal: no additional swap
        if cores is not None:
            limits["nano_cpus"] = int(cores * 1e9)
        if network:
            limits["network_mode"] = network
        if spec.confinement is not None:
            limits["cap_drop"] = ["ALL"] if spec.confinement.user else list(ROOT_DROPS)
            limits["security_opt"] = ["no-new-privileges"]
        folders = {
            DATA_DIRECTORY: spec.directory,
            XCOM_DIRECTORY: spec.directory / "out",
            WORKSPACE_DIRECTORY: spec.workspace,
            KEEP_DIRECTORY: spec.keep,
            **{path: _empty_folder(_volume_folder(spec, path)) for path in spec.volumes},
        }
        mounts = [_mount(target, folder) for target, folder in folders.items() if folder is not None]
        mounts += [_mount(one.target, one.source, read_only=one.read_only) for one in spec.mounts]
        return dict(
            self._api.create_host_config(
                mounts=mounts,
                log_config=self._log_config(spec.log_limit_bytes),
                pids_limit=pids_limit,
                **limits,
            )
        )

    def _finds_command(self, container_id: str, spec: AttemptSpec, image: Image) -> bool:
        paths = command_paths(spec, image)
        known = (image.id, paths)
        if known in self._known_commands:
            return True
        if not any(self._has_file(container_id, spec.directory, path) for path in paths):
            return False
        if len(self._known_commands) < KNOWN_COMMANDS_MAX and not any(map(in_data_directory, paths)):
            self._known_commands.add(known)  # an image never changes
        return True

    def _has_file(self, container_id: str, directory: Path, path: str) -> bool:
        if in_data_directory(path):
            return (directory / path.removeprefix(f"{DATA_DIRECTORY}/")).exists()
        url = self._url(f"containers/{container_id}/archive")
        with self._engine_errors(f"looking for {path} in image"):
            return self._api.head(url, params={"path": path}, timeout=self._timeout).ok

    def start(self, container_id: str, not_after_s: float) -> bool:
        """Start a container just created, by its id. Returns False if it was removed in the meantime.

        Raises StartRefused after `not_after_s` (CLOCK_BOOTTIME) and ExecutorError if the engine cannot start it, both
        after removing the container. Raises EngineUnreachable if the result is unknown.
        """
        try:
            in_time(not_after_s)
        except StartRefused:
            self.remove(container_id)
            raise
        try:
            with self._engine_errors("starting the container", final=True):
                self._api.start(container_id)
        except EngineUnreachable:
            raise
        except ExecutorError as error:
            if _status(error) in (HTTPStatus.NOT_FOUND, HTTPStatus.CONFLICT):
                found = self.find_id(container_id)
                if found is None or not found.alive:  # gone, or marked for removal
                    return False
            self.remove(container_id)
            raise
        return True

    def find_id(self, container_id: str) -> Container | None:
        """Return the container with that id; None = there is none."""
        try:
            with self._engine_errors(f"looking for container {container_id}"):
                return parse_container(self._api.inspect_container(container_id))
        except ExecutorError as error:
            if _status(error) == HTTPStatus.NOT_FOUND:
                return None
            raise

    def discard(self, container: Container) -> int | None:
        """Remove a container that has not started, so that it never can (P3).

        Returns None, or the time at which it started after all (nanoseconds since the epoch). The engine takes the
        container's lock for a start and for a removal, so one comes first. After the removal a start finds nothing, and
        a running container is not removed without force. A container that started and ended between the check and the
        removal is removed; its start is then among the engine's last events.
        """
        for _ in range(int(self._timeout[1] / REMOVAL_LOOK_S)):
            try:
                with self._engine_errors(f"removing container {container.name}, which never started"):
                    self._api.remove_container(container.id, v=True, force=False)
                break
            except ExecutorError as error:
                if _status(error) not in (HTTPStatus.NOT_FOUND, HTTPStatus.CONFLICT):
                    raise
            now = self.find_id(container.id)
            if now is None:
                break
            if now.started_ns is not None:
                return now.started_ns
            time.sleep(REMOVAL_LOOK_S)  # another removal is under way
        else:
            raise Unsettled(f"container {container.name}: its removal does not end; see the engine's log")
        return self._start_event_ns(container)

    def _start_event_ns(self, container: Container) -> int | None:
        with self._engine_errors(f"asking for the events of container {container.name}"):
            until_ns = parse_time_ns(self._api.info()["SystemTime"]) or 0
        filters = {"type": ["container"], "container": [container.id], "event": ["start"]}
        with self.events(container.created_ns, filters, self._timeout[1], until_ns=until_ns) as response:
            return next((int(event["timeNano"]) for event in self.each_event(response)), None)

    def kill(self, container_id: str, signal: str) -> None:
        """Send a signal to the container's first process. Does nothing if it is not running."""
        try:
            with self._engine_errors(f"sending {signal} to container {container_id[:12]}"):
                self._api.kill(container_id, signal)
        except ExecutorError as error:
            if _status(error) not in (HTTPStatus.NOT_FOUND, HTTPStatus.CONFLICT):
                raise

    def remove(self, name: str) -> bool:
        """Remove a container and its anonymous volumes, running or not. False = another removal is under way."""
        try:
            with self._engine_errors(f"removing container {name}"):
                self._api.remove_container(name, v=True, force=True)
        except ExecutorError as error:
            if _status(error) == HTTPStatus.CONFLICT:
                return False
            if _status(error) != HTTPStatus.NOT_FOUND:
                raise
        return True

    def drop_folder(self, folder: Path) -> None:
        """Replace a folder of this host by an empty file, with the privileges of the engine.

        The engine copies the file into a container that has the folder above mounted. That container never starts, so
        any image will do.
        """
        name = f"prime-drop-{hashlib.sha256(bytes(folder.absolute())).hexdigest()[:32]}"
        archive = tarfile.TarInfo(folder.name).tobuf() + bytes(2 * tarfile.BLOCKSIZE)
        self.remove(name)  # of an agent that was killed here
        with self._engine_errors(f"deleting {folder}"):
            images = self._api.images(quiet=True)
            if not images:
                raise ExecutorError(f"deleting {folder}: the engine has no image to run the cleanup in")
            config = self._api.create_host_config(mounts=[_mount(WORKSPACE_DIRECTORY, folder.parent)])
            self._api.create_container(images[0], ["none"], name=name, host_config=config, network_disabled=True)
            try:
                self._api.put_archive(name, WORKSPACE_DIRECTORY, archive)
            finally:
                self.remove(name)

    def names(self, labels: Mapping[str, str], *, running: bool = False) -> frozenset[str]:
        """Return the names of the attempts' containers with `labels`. running: only running ones."""
        wanted = [NAME_LABEL, *(f"{key}={value}" for key, value in labels.items())]
        with self._engine_errors("listing containers"):
            found = self._api.containers(all=not running, filters={"label": wanted})
        return frozenset(container["Labels"][NAME_LABEL] for container in found)

    def read_file(self, name: str, path: str, bytes_max: int) -> bytes | None:
        """Return the first bytes of a regular file in a container, also of another user; None = it is missing."""
        url = self._url(f"containers/{name}/archive")
        with (
            self._engine_errors(f"reading {path}"),
            self._api.get(url, params={"path": path}, stream=True, timeout=self._timeout) as response,
        ):
            if response.status_code == HTTPStatus.NOT_FOUND:
                return None
            if not response.ok:
                raise ExecutorError(f"reading {path}: the engine refused: {_error_message(response)}")
            response.raw.decode_content = True
            try:
                with tarfile.open(fileobj=response.raw, mode="r|") as archive:
                    member = archive.next()
                    file = archive.extractfile(member) if member is not None and member.isreg() else None
                    if file is None:
                        raise ExecutorError(f"{path} is not a regular file; links are not followed")
                    return file.read(bytes_max)
            except tarfile.TarError as error:
                raise ExecutorError(f"reading {path}: the engine's archive is damaged: {error}") from error

    def restarted_since(self, container: Container) -> bool:
        """Return whether the daemon was started again after a container had started, and has not kept it running.

        The API has no start time of the daemon. But a daemon that keeps no containers creates its default network anew,
        and every daemon forgets its events. Each sign alone has other causes too. The first request takes a new
        connection, which a daemon that is shutting down refuses: that raises EngineUnreachable.
        """
        url = self._url(f"networks/{DEFAULT_NETWORK}?verbose=false")  # a socket has its connections by URL
        with self._engine_errors("asking whether the engine was restarted"):
            response = self._api.get(url, headers={"Connection": "close"}, timeout=self._timeout)
            created = response.json().get("Created") if response.ok else None
        if not created or (parse_time_ns(created) or 0) <= (container.started_ns or 0):
            return False
        with self._engine_errors("asking whether the engine was restarted"):
            keeps_containers = self._api.info().get("LiveRestoreEnabled")
        return not keeps_containers and self._start_event_ns(container) is None

    def gateway(self, network: str) -> str | None:
        """Return this host's address on a container network; None if it has none or the engine is on another host.

        network: "" = the default one, which an engine may lack. Raises NoNetwork if another one is missing.
        """
        if network in ("none", "host") or network.startswith("container:"):  # Podman has no networks of these names
            return LOOPBACK if network == "host" else None
        try:
            with self._engine_errors(f"looking for network {network or DEFAULT_NETWORK}"):
                found = self._api.inspect_network(network or DEFAULT_NETWORK)
        except ExecutorError as error:
            if _status(error) != HTTPStatus.NOT_FOUND:
                raise
            if not network:
                return None
            remedy = "create it, or change the agent's setting docker-network"
            raise NoNetwork(f"the Docker engine at {self.url} has no network {network!r}; {remedy}") from error
        if found["Driver"] == "host":
            return LOOPBACK
        configs = (found["IPAM"] or {}).get("Config") or ()
        return next((address for config in configs if _is_local_address(address := gateway_of(config))), None)

    # ---- streams

    def events(
        self, since_ns: int, filters: Mapping[str, list[str]], silence_s: float, *, until_ns: int | None = None
    ) -> requests.Response:
        """Return the events since `since_ns`, one JSON object a line. Reading raises after `silence_s` without any."""
        params = {"since": format_time(since_ns), "filters": json.dumps(filters)}
        if until_ns is not None:
            params["until"] = format_time(until_ns)
        return self._get("events", params, silence_s)

    def each_event(self, response: requests.Response) -> Iterator[dict[str, Any]]:
        """Yield the events of a stream as they arrive. Raises EngineUnreachable if it breaks or is silent too long."""
        with self._engine_errors("reading events"):
            for line in response.iter_lines():
                if line:
                    yield json.loads(line)

    def logs(self, name: str, since_ns: int, tail: int | None) -> requests.Response:
        """Return the container's output so far, in frames. tail: only the last `tail` records; None = all."""
        params = {"stdout": "1", "stderr": "1", "timestamps": "1", "tail": "all" if tail is None else str(tail)}
        if since_ns:
            params["since"] = format_time(since_ns)
        return self._get(f"containers/{name}/logs", params, self._timeout[1])

    def stats(self, name: str) -> dict[str, Any]:
        """Return the current resource counters of a container."""
        response = self._get(f"containers/{name}/stats", {"stream": "0", "one-shot": "1"}, CONNECT_TIMEOUT_S)
        with response, self._engine_errors("reading statistics"):
            return dict(response.json())

    def read_some(self, response: requests.Response) -> bytes:
        """Return the next bytes of a stream; empty at its end. Raises EngineUnreachable."""
        with self._engine_errors("reading a log"):
            return bytes(response.raw.read(READ_BYTES))

    def _get(self, path: str, params: Mapping[str, str], silence_s: float) -> requests.Response:
        # The SDK's own methods take times as floats, which lose nanoseconds, and do not separate stdout from stderr.
        with self._engine_errors(f"asking for {path}"):
            response = self._api.get(
                self._url(path), params=dict(params), stream=True, timeout=(CONNECT_TIMEOUT_S, silence_s)
            )
            if not response.ok:
                with response:
                    message = _error_message(response)
                failed = response.status_code >= HTTPStatus.INTERNAL_SERVER_ERROR
                raise (Unsettled if failed else ExecutorError)(f"asking for {path}: the engine refused: {message}")
        return response

    def _url(self, path: str) -> str:
        return f"{self._api.base_url}/v{self._api.api_version}/{path}"

    def _log_config(self, limit_bytes: int) -> docker.types.LogConfig:
        size = max(limit_bytes // (LOG_FILES - 1), LOG_FILE_BYTES_MIN)
        config = {"max-size": str(size), "max-file": str(LOG_FILES)}
        if self._log_driver == "local":
            config["compress"] = "false"  # the output is copied within a second, so packing it is a waste
        return docker.types.LogConfig(type=self._log_driver, config=config)


def _is_local_address(address: str) -> bool:
    """Return True if this host can listen on `address`."""
    family = socket.AF_INET6 if ":" in address else socket.AF_INET
    with socket.socket(family, socket.SOCK_STREAM) as probe:
        try:
            probe.bind((address, 0))
        except OSError:
            return False
    return True


def _pull_failure(
    name: str, login: docker_logins.Login, message: str, status: int = HTTPStatus.INTERNAL_SERVER_ERROR
) -> ImageError:
    """Return the error of a failed pull. status: 4xx = a retry is useless; for 5xx the message decides."""
    final = status < HTTPStatus.INTERNAL_SERVER_ERROR or re.search(NO_SUCH_IMAGE, message, re.IGNORECASE)
    text = f"image {name} cannot be pulled: {message}"
    return ImageError(f"{text} (tried {login.source})") if final else RegistryAway(text)


def _volume_folder(spec: AttemptSpec, path: str) -> Path:
    if spec.volume_directory is None:
        return spec.directory / f".volume-{spec.volumes.index(path)}"
    return spec.volume_directory / hashlib.sha256(path.encode()).hexdigest()[:32]


def _empty_folder(folder: Path) -> Path:
    """Make a folder for any user of a container. If it exists, no container has been able to replace it."""
    try:
        folder.parent.mkdir(exist_ok=True)
        folder.mkdir(exist_ok=True)
        descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
        try:
            os.fchmod(descriptor, 0o777)
        finally:
            os.close(descriptor)
    except OSError as error:
        raise ExecutorError(f"a folder for the container cannot be made: {error}") from error
    return folder


def _mount(target: str, folder: Path, *, read_only: bool = False) -> docker.types.Mount:
    return docker.types.Mount(target, str(folder.absolute()), type="bind", read_only=read_only)


def _status(error: ExecutorError) -> int | None:
    cause = error.__cause__
    return cause.status_code if isinstance(cause, docker.errors.APIError) else None


def _error_message(response: requests.Response) -> str:
    try:
        return str(response.json()["message"])
    except ValueError, KeyError:
        return response.text.strip() or f"HTTP status {response.status_code}"
