"""The reader of a compose file: the service that runs tasks, and the hosts beside it."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Iterable, Mapping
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
        self._own = [name for name, parts in self._services.items() if any(_runs_airflow(one.keys) for one in parts)]
        self._own.sort(key=lambda name: ("worker" not in name, "scheduler" not in name, "init" in name))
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

    def _last(self, key: str, parts: Iterable[Part] = ()) -> tuple[Part, Any]:
        """Return the last part that has a key, and its value. parts: default is the service that runs tasks."""
        for part in reversed([*parts] or self.parts):
            if key in part.keys:
                return part, part.keys[key]
        return Part("", "", {}), ""

    def _assignments(self, value: object, file: str) -> dict[str, Value]:
        """Return the variables of a key, which is a mapping or a list of `NAME=VALUE`."""
        pairs = value.items() if isinstance(value, dict) else (str(one).split("=", 1) for one in sequence(value))
        texts = {name: f"${{{name}}}" if rest in ([], [None]) else _as_text(rest[0]) for name, *rest in pairs}
        return {name: expanded(text, self._known, file) for name, text in texts.items()}

    def read_build(self, setup: Setup) -> bool:
        """Read the Dockerfile that the file builds for Airflow, and return whether it has one."""
        image = self._last("image")[1]
        own = (self._services[name] for name in self._own)
        same = (parts for parts in own if self._last("image", parts)[1] == image)
        builds = (self._last("build", parts) for parts in same)  # one service can build it for the others
        part, build = next((one for one in builds if one[1]), (None, ""))
        if part is None:
            return False
        file = part.file
        keys = mapping(build) or {"context": build}
        context = joined(part.folder, self._text(keys.get("context", ".")))
        dockerfile = joined(context, self._text(keys.get("dockerfile", "Dockerfile")))
        if not self._repository.has(dockerfile):
            setup.note(f"{file} builds {dockerfile}, which is not in the project")
            return False
        setup.context = context
        setup.dockerfile = dockerfile
        arguments = {name: one for name, one in self._assignments(keys.get("args"), file).items() if one.full}
        read_dockerfile(setup, arguments, self._text(keys.get("target", "")))
        return True

    def read(self, setup: Setup) -> None:
        """Add the image, variables, volumes and commands of the service."""
        setup.compose_file = self.file
        setup.compose_read = self.files
        setup.workers = sum(map(self._workers, self._own))
        part, image = self._last("image")
        if setup.image is None and IMAGE.search(self._text(image)):
            setup.start_from(literal(self._text(image), part.file))
        for file, folder, keys in self.parts:
            for entry in sequence(keys.get("env_file")):
                named = self._text(mapping(entry).get("path", entry))
                if self._repository.has(path := joined(folder, named)):
                    setup.env |= read_variables(self._repository, path, self._known)
                else:
                    setup.note(
                        f"{_place(file, entry)} names {named}, which is missing; add its variables to airflow.env"
                    )
        setup.env |= self._environment()
        for file, folder, keys in self.parts:
            for volume in sequence(keys.get("volumes")):
                self._read_volume(setup, volume, file, folder)
            for key in filter(keys.get, ("secrets", "configs", "volumes_from")):
                setup.note(f"{_place(file, keys[key])}: tasks do not get the files of `{key}`")
        setup.workdir = self._text(self._last("working_dir")[1]) or setup.workdir
        self._read_commands(setup)
        for name, parts in self._services.items():
            ports = [_port(port) for one in parts for port in sequence(one.keys.get("ports"))]
            hosts = (name, *(self._text(self._last(key, parts)[1]) for key in ("container_name", "hostname")))
            setup.services |= {host: list(map(self._text, ports)) for host in hosts if host and name not in self._own}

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
        command = self._last("command", parts)[1]
        if "worker" not in name and not re.search(r"(?<!-)\bworker\b", str(command)):
            return 0
        deploy = mapping(self._last("deploy", parts)[1])
        replicas = self._text(deploy.get("replicas") or self._last("scale", parts)[1])
        return int(replicas) if replicas.isdecimal() else 1

    def _read_commands(self, setup: Setup) -> None:
        script = Script(setup, setup.env, self.file, posixpath.dirname(self.file))
        if additional := setup.env.pop("_PIP_ADDITIONAL_REQUIREMENTS", None):
            before = self._repository.text(self.file).partition(" _PIP_ADDITIONAL_REQUIREMENTS")[0]
            words = [unquoted(word, {}).text for word in words_of(additional.text)]
            is_unset = additional.full is None and len(words) == 1
            script.run(["pip", "install", *([] if is_unset else words)], before.count("\n") + 1)
        words = list[str]()
        values = [self._last(key)[1] for key in ("entrypoint", "command")]
        for value in filter(None, values):
            if isinstance(value, list):
                words += map(self._text, value)
            else:
                words += (unquoted(word, setup.env).text for word in words_of(self._text(value)))
        setup.start = [*([] if values[0] else setup.start), (self.file, _line(values[1] or values[0]), words)]

    def _read_volume(self, setup: Setup, volume: object, file: str, folder: str) -> None:
        if isinstance(volume, dict):
            source, target = (self._text(volume.get(key, "")) for key in ("source", "target"))
            mode = "ro" if typed(volume.get("read_only")) is True else ""
        else:
            source, target, mode, *_ = (*re.split(r"(?<!^[A-Z]):", self._text(volume)), "", "")
        source = source.replace("\\", "/")
        is_path = re.match(r"[./~$]|[A-Z]:", source) or mapping(volume).get("type") == "bind"
        start = "." if "PWD" in str(volume) and self._repository.has(source) else folder
        path = joined(start, source) if is_path else ""
        if not source or not target:  # it belongs to one container
            return
        if re.match(r"\.\.|/", path) or re.match(r"[~$]|[A-Z]:", source):
            setup.note(f"{_place(file, volume)} mounts {source}, which is outside the project; tasks do not get it")
        elif "$" in target:
            setup.note(f"{_place(file, volume)} is left out, because the path {target} is not known")
        else:
            setup.volumes.append(Mount(path, joined("/", target), "ro" not in mode.split(",")))


def _runs_airflow(service: Mapping[str, Any]) -> bool:
    if IMAGE.search(str(service.get("image"))) or "AIRFLOW__" in str(service.get("environment")):
        return True
    if re.search(r"\bairflow\W+(scheduler|standalone)|^scheduler$", str(service.get("command"))):
        return True
    return re.search(r":/\S*airflow/dags\b|:/usr/local/airflow/", str(service.get("volumes"))) is not None


def _as_text(value: object) -> str:
    """Return the text that Compose makes of a scalar: `1.10` without quotes is 1.1, as Go prints it."""
    value = typed(value)
    if isinstance(value, float):
        digits = Decimal(repr(value)).normalize()
        return f"{digits:f}" if -4 <= digits.adjusted() < 6 else f"{value:.{len(digits.as_tuple().digits) - 1}e}"
    return str(value).lower() if isinstance(value, bool) else str(value)


def _port(port: object) -> str:
    return f"{port.get('published', '')}:{port.get('target')}" if isinstance(port, dict) else str(port)


def _line(value: object) -> int:
    while isinstance(value, dict | list) and value:
        value = next(iter(value.values() if isinstance(value, dict) else value))
    return value.line if isinstance(value, Text) else 1


def _place(file: str, value: object) -> str:
    return f"{file}:{_line(value)}"
