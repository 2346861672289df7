"""The reader of a compose file: the service that runs tasks, and the hosts beside it."""

from __future__ import annotations

import posixpath
import re
from collections.abc import Iterable, Mapping
from decimal import Decimal
from typing import Any, Final

from agent.project.airflow.setups.dockerfile import read_dockerfile
from agent.project.airflow.setups.repository import Repository, joined
from agent.project.airflow.setups.scripts import Script
from agent.project.airflow.setups.setup import IMAGE, Mount, Setup
from agent.project.airflow.setups.words import Value, expanded, literal, read_variables, unquoted, words_of
from agent.project.airflow.yaml_texts import Text, mapping, sequence, typed

NAME: Final = r"(docker[-_])?compose[\w.-]*\.ya?ml"
EXTENDS_MAX: Final = 8
_Part = tuple[str, dict[str, Any]]  # a file, and the keys that it gives a service


class Compose:
    """A compose file with its override file. `parts` define the service that runs tasks; a later one wins."""

    def __init__(self, repository: Repository, file: str) -> None:
        self._repository = repository
        self.file = file
        self._known = {"PWD": literal("."), **read_variables(repository, joined(file, "../.env"), {})}
        self._services: dict[str, list[_Part]] = {}
        for one in (file, *(f"{posixpath.splitext(file)[0]}.override.{suffix}" for suffix in ("yml", "yaml"))):
            services = mapping(repository.yaml(one).get("services"))
            for name in services:
                self._services.setdefault(name, []).extend(self._extended(one, services, name))
        self._own = [name for name, parts in self._services.items() if any(_runs_airflow(keys) for _, keys in parts)]
        self._own.sort(key=lambda name: ("worker" not in name, "scheduler" not in name, "init" in name))
        self.parts = self._services[self._own[0]] if self._own else []

    def _extended(self, file: str, services: Mapping[str, Any], name: str) -> list[_Part]:
        parts = [(file, mapping(services.get(name)))]
        while (base := parts[0][1].get("extends")) and len(parts) < EXTENDS_MAX:
            if other := mapping(base).get("file"):
                file = joined(file, "..", str(other))
                services = mapping(self._repository.yaml(file).get("services"))
            parts.insert(0, (file, mapping(services.get(str(mapping(base).get("service", base))))))
        return parts

    def _text(self, value: object) -> str:
        return expanded(str(value), self._known).text

    def _last(self, key: str, parts: Iterable[_Part] = ()) -> tuple[str, Any]:
        return next(((file, keys[key]) for file, keys in reversed([*parts] or self.parts) if key in keys), ("", ""))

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
        file, build = next((one for one in builds if one[1]), ("", ""))
        if not build:
            return False
        keys = mapping(build) or {"context": build}
        context = joined(file, "..", self._text(keys.get("context", ".")))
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
        file, image = self._last("image")
        if setup.image is None and IMAGE.search(self._text(image)):
            setup.start_from(literal(self._text(image), file))
        for file, keys in self.parts:
            for entry in sequence(keys.get("env_file")):
                named = self._text(mapping(entry).get("path", entry))
                if self._repository.has(path := joined(file, "..", named)):
                    setup.env |= read_variables(self._repository, path, self._known)
                else:
                    setup.note(
                        f"{_place(file, entry)} names {named}, which is missing; add its variables to airflow.env"
                    )
        for file, keys in self.parts:
            setup.env |= self._assignments(keys.get("environment"), file)
            for volume in sequence(keys.get("volumes")):
                self._read_volume(setup, volume, file)
            for key in filter(keys.get, ("secrets", "configs", "volumes_from")):
                setup.note(f"{_place(file, keys[key])}: tasks do not get the files of `{key}`")
        setup.workdir = self._text(self._last("working_dir")[1]) or setup.workdir
        self._read_commands(setup)
        for name, parts in self._services.items():
            ports = [_port(port) for _file, keys in parts for port in sequence(keys.get("ports"))]
            hosts = (name, *(self._text(self._last(key, parts)[1]) for key in ("container_name", "hostname")))
            setup.services |= {host: list(map(self._text, ports)) for host in hosts if host and name not in self._own}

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

    def _read_volume(self, setup: Setup, volume: object, file: str) -> None:
        if isinstance(volume, dict):
            source, target = (self._text(volume.get(key, "")) for key in ("source", "target"))
            mode = "ro" if typed(volume.get("read_only")) is True else ""
        else:
            source, target, mode, *_ = (*re.split(r"(?<!^[A-Z]):", self._text(volume)), "", "")
        source = source.replace("\\", "/")
        is_path = re.match(r"[./~$]|[A-Z]:", source) or mapping(volume).get("type") == "bind"
        start = "." if "PWD" in str(volume) and self._repository.has(source) else posixpath.dirname(file)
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
