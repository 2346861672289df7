"""The reader of a compose file: the service that runs tasks, and the hosts beside it."""

from __future__ import annotations

import posixpath
import re
from decimal import Decimal
from typing import Any, Final

from agent.project.airflow.setups.compose_files import Part, Services, read_with
from agent.project.airflow.setups.dockerfile import read_dockerfile
from agent.project.airflow.setups.repository import Repository, joined
from agent.project.airflow.setups.scripts import Script
from agent.project.airflow.setups.setup import IMAGE, Mount, Setup
from agent.project.airflow.setups.words import Value, expanded, literal, read_variables, unquoted, words_of
from agent.project.airflow.yaml_texts import Text, mapping, replaced_keys, sequence, typed

NAME: Final = r"(docker[-_])?compose[\w.-]*\.ya?ml"
_ADDITIONAL: Final = "_PIP_ADDITIONAL_REQUIREMENTS"  # the official image installs them at its start
_STARTS_SCHEDULER: Final = re.compile(r"\bairflow\W+(scheduler|standalone)|^scheduler$")
_STARTS_WORKER: Final = re.compile(r"(?<!-)\bworker\b")
_MOUNTS_DAGS: Final = re.compile(r":/\S*airflow/dags\b|:/usr/local/airflow/")
_VOLUME_SEPARATOR: Final = re.compile(r"(?<!^[A-Z]):")  # not the colon of a drive, such as `C:`
_OF_THE_HOST: Final = re.compile(r"[~$]|[A-Z]:")  # begins a path at a home folder, an unknown variable or a drive


class Compose:
    """A compose file, with those that belong to it. Raises Unreadable.

    Attributes:
        merged: the files that `docker compose` would get, in their order.
        files: also those that they include or extend.
        parts: define the service that runs tasks; a later one wins.
    """

    def __init__(self, repository: Repository, file: str) -> None:
        self._repository = repository
        self.merged = read_with(repository, file)
        self.file = self.merged[0]
        services = Services(repository, self.merged)
        self.files = services.files
        self._known = services.known
        self._services = services.parts
        of_airflow = [name for name, parts in services.parts.items() if any(map(_runs_airflow, parts))]
        self._own = sorted(of_airflow, key=_workers_first)
        self.parts = self._services[self._own[0]] if self._own else []

    def changes(self, other: Compose) -> bool:
        """Return whether it has keys for the service that runs the tasks of another file."""
        return other._own[0] in self._services

    @property
    def is_whole(self) -> bool:
        """Whether it can start Airflow without another file."""
        return any("image" in part.keys or "build" in part.keys for part in self.parts)

    def _text(self, value: object) -> str:
        return expanded(str(value), self._known).text

    def _assignments(self, written: object, file: str) -> dict[str, Value]:
        """Return the variables of a key, which is a mapping or a list of `NAME=VALUE`."""
        variables = {}
        for name, value in _as_mapping(written).items():
            text = "${" + name + "}" if value is None else _as_text(value)  # a name alone passes its variable on
            variables[name] = expanded(text, self._known, file)
        return variables

    def read_build(self, setup: Setup) -> bool:
        """Read the Dockerfile that the file builds for Airflow, and return whether it has one."""
        part = self._building_part()
        if part is None:
            return False
        build = part.keys["build"]
        keys = mapping(build) or {"context": build}
        context = joined(part.folder, self._text(keys.get("context", ".")))
        dockerfile = joined(context, self._text(keys.get("dockerfile", "Dockerfile")))
        if not self._repository.has(dockerfile):
            setup.note(f"{part.file} builds {dockerfile}, which is not in the project")
            return False
        setup.context = context
        setup.dockerfile = dockerfile
        arguments = self._assignments(keys.get("args"), part.file)
        known_arguments = {name: value for name, value in arguments.items() if value.full}
        stage = self._text(keys.get("target", ""))
        read_dockerfile(setup, known_arguments, stage)
        return True

    def _building_part(self) -> Part | None:
        """Return the part that builds the image of the tasks. One service can build it for the others."""
        image = _value(self.parts, "image")
        for name in self._own:
            parts = self._services[name]
            if _value(parts, "image") == image and _value(parts, "build"):
                return _last_with(parts, "build")
        return None

    def read(self, setup: Setup) -> None:
        """Add the image, variables, volumes and commands of the service."""
        setup.compose_file = self.file
        setup.compose_read = self.files
        setup.workers = sum(map(self._workers, self._own))
        self._read_image(setup)
        for part in self.parts:
            self._read_env_files(setup, part)
        setup.env |= self._environment()
        for part in self.parts:
            self._read_volumes(setup, part)
        setup.workdir = self._text(_value(self.parts, "working_dir")) or setup.workdir
        self._read_additional_packages(setup)
        self._read_start(setup)
        for name in self._services:
            if name not in self._own:
                self._read_host(setup, name)

    def _read_image(self, setup: Setup) -> None:
        """Take the image of the service, unless a Dockerfile has named one."""
        part = _last_with(self.parts, "image")
        if part is None or setup.image is not None:
            return
        image = self._text(part.keys["image"])
        if IMAGE.search(image):
            setup.start_from(literal(image, part.file))

    def _read_env_files(self, setup: Setup, part: Part) -> None:
        for entry in sequence(part.keys.get("env_file")):
            named = self._text(mapping(entry).get("path", entry))
            path = joined(part.folder, named)
            if self._repository.has(path):
                setup.env |= read_variables(self._repository, path, self._known)
            elif setup.capture is None:  # a capture has its variables
                place = _place(part.file, entry)
                setup.note(f"{place} names {named}, which is missing; add its variables to airflow.env")

    def _read_host(self, setup: Setup, service: str) -> None:
        """Add the names by which tasks reach another service, each with its published ports."""
        parts = self._services[service]
        ports = []
        for part in parts:
            published = sequence(part.keys.get("ports"))
            ports += [self._text(_port(port)) for port in published]
        setup.services[service] = ports
        for key in ("container_name", "hostname"):
            if host := self._text(_value(parts, key)):
                setup.services[host] = ports

    def _environment(self) -> dict[str, Value]:
        variables: dict[str, Value] = {}
        for part in self.parts:
            written = part.keys.get("environment")
            for name in replaced_keys(written):
                variables.pop(name, None)
            variables |= self._assignments(written, part.file)
        return variables

    def _workers(self, name: str) -> int:
        """Return how many workers a service of Airflow starts."""
        parts = self._services[name]
        command = str(_value(parts, "command"))
        if "worker" not in name and not _STARTS_WORKER.search(command):
            return 0
        deploy = mapping(_value(parts, "deploy"))
        replicas = self._text(deploy.get("replicas") or _value(parts, "scale"))
        return int(replicas) if replicas.isdecimal() else 1

    def _read_additional_packages(self, setup: Setup) -> None:
        additional = setup.env.pop(_ADDITIONAL, None)
        if additional is None:
            return
        words = [unquoted(word, {}).text for word in words_of(additional.text)]
        is_unset_variable = additional.full is None and len(words) == 1
        if is_unset_variable:
            words = []
        text = self._repository.text(self.file)
        before = text.partition(f" {_ADDITIONAL}")[0]
        line = before.count("\n") + 1
        script = Script(setup, setup.env, self.file, posixpath.dirname(self.file))
        script.run(["pip", "install", *words], line)

    def _read_start(self, setup: Setup) -> None:
        """Add the command of the service. Its own entrypoint replaces that of the image."""
        entrypoint = _value(self.parts, "entrypoint")
        command = _value(self.parts, "command")
        if entrypoint:
            setup.start = []
        words = self._words(entrypoint, setup) + self._words(command, setup)
        line = _line(command or entrypoint)
        setup.start.append((self.file, line, words))

    def _words(self, command: object, setup: Setup) -> list[str]:
        """Return the words of a command, which is a list or a line for a shell."""
        if not command:
            return []
        if isinstance(command, list):
            return [self._text(word) for word in command]
        quoted = words_of(self._text(command))
        return [unquoted(word, setup.env).text for word in quoted]

    def _read_volumes(self, setup: Setup, part: Part) -> None:
        for volume in sequence(part.keys.get("volumes")):
            self._read_volume(setup, volume, part)
        for key in ("secrets", "configs", "volumes_from"):
            if value := part.keys.get(key):
                setup.note(f"{_place(part.file, value)}: files from `{key}` are not available to tasks")

    def _read_volume(self, setup: Setup, volume: object, part: Part) -> None:
        source, target, is_writable = self._as_written(volume)
        if not source or not target:  # it belongs to one container
            return
        source = source.replace("\\", "/")
        path = self._path_of(source, volume, part.folder)
        place = _place(part.file, volume)
        if path.startswith(("..", "/")) or _OF_THE_HOST.match(source):
            guide = "to provide it, see docs/from-airflow.md#files-in-the-home-directory"
            setup.note(f"{place} mounts {source}, which is outside the project, so tasks cannot read it; {guide}")
        elif "$" in target:
            setup.note(f"{place} is ignored, because the path {target} cannot be resolved")
        else:
            setup.volumes.append(Mount(path, joined("/", target), is_writable))

    def _as_written(self, volume: object) -> Mount:
        """Return the fields of a volume, which is a mapping or a text such as `./dags:/opt/airflow/dags:ro`."""
        if isinstance(volume, dict):
            source = self._text(volume.get("source", ""))
            target = self._text(volume.get("target", ""))
            is_read_only = typed(volume.get("read_only")) is True
        else:
            fields = iter(_VOLUME_SEPARATOR.split(self._text(volume)))
            source = next(fields)
            target = next(fields, "")
            options = next(fields, "").split(",")
            is_read_only = "ro" in options
        return Mount(source, target, is_writable=not is_read_only)

    def _path_of(self, source: str, volume: object, folder: str) -> str:
        """Return the source of a volume as a path from the top of the repository; "" for a named volume."""
        is_path = source.startswith((".", "/")) or mapping(volume).get("type") == "bind"
        if not is_path:
            return ""
        starts_at_top = "PWD" in str(volume) and self._repository.has(source)
        return joined(source) if starts_at_top else joined(folder, source)


def _last_with(parts: list[Part], key: str) -> Part | None:
    for part in parts[::-1]:
        if key in part.keys:
            return part
    return None


def _value(parts: list[Part], key: str) -> Any:
    """Return the value that a service has for a key; "" if it has none."""
    part = _last_with(parts, key)
    return "" if part is None else part.keys[key]


def _runs_airflow(part: Part) -> bool:
    keys = part.keys
    if IMAGE.search(str(keys.get("image"))):
        return True
    if "AIRFLOW__" in str(keys.get("environment")):
        return True
    if _STARTS_SCHEDULER.search(str(keys.get("command"))):
        return True
    return _MOUNTS_DAGS.search(str(keys.get("volumes"))) is not None


def _workers_first(service: str) -> tuple[bool, bool, bool]:
    """Return the key that sorts workers before schedulers, and services such as `airflow-init` last."""
    return "worker" not in service, "scheduler" not in service, "init" in service


def _as_mapping(written: object) -> dict[str, Any]:
    """Return a mapping, or a list of `NAME=VALUE` as one. A name alone gets None."""
    if isinstance(written, dict):
        return written
    values = {}
    for entry in sequence(written):
        name, sign, value = str(entry).partition("=")
        values[name] = value if sign else None
    return values


def _as_text(value: object) -> str:
    """Return the text that Compose makes of a scalar."""
    value = typed(value)
    if isinstance(value, bool):
        return str(value).lower()
    if isinstance(value, float):
        return _as_go_prints(value)
    return str(value)


def _as_go_prints(number: float) -> str:
    """Return a number with the fewest digits: `1.10` gives 1.1, and `2500000.0` gives 2.5e+06."""
    shortest = Decimal(repr(number)).normalize()
    exponent = shortest.adjusted()
    if -4 <= exponent < 6:
        return f"{shortest:f}"
    decimals = len(shortest.as_tuple().digits) - 1
    return f"{number:.{decimals}e}"


def _port(port: object) -> str:
    if not isinstance(port, dict):
        return str(port)
    return f"{port.get('published', '')}:{port.get('target')}"


def _line(value: object) -> int:
    """Return the line of the first scalar in a value."""
    if isinstance(value, dict):
        value = list(value.values())
    if isinstance(value, list) and value:
        return _line(value[0])
    return value.line if isinstance(value, Text) else 1


def _place(file: str, value: object) -> str:
    return f"{file}:{_line(value)}"
