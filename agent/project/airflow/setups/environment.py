"""The variables of a set-up that tasks get, and which of them are secrets."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from agent.project.airflow.capture.values import passed_settings
from agent.project.airflow.settings import EXECUTOR, is_passed_on, is_secret
from agent.project.airflow.setups.repository import is_below
from agent.project.airflow.setups.setup import Setup
from agent.project.airflow.setups.words import Value
from prime._dag_contract import CONNECTION


class Variables(NamedTuple):
    """The variables of tasks.

    Attributes:
        plain: prime.yaml may have their values.
        secret: they need a secret, whose value can be unknown.
        unknown: the user must fill in their values, which do not seem to be secret.
    """

    plain: dict[str, Value]
    secret: dict[str, Value]
    unknown: dict[str, Value]


def for_tasks(setup: Setup) -> Variables:
    """Return the variables that tasks get."""
    found = Variables({}, {}, {})
    captured = passed_settings(setup.capture) if setup.capture else {}
    for name, value in setup.env.items():
        if (name, value.full) == (EXECUTOR, value.text):
            found.plain[name] = value
        elif name not in captured and not is_passed_on(name):
            continue
        elif _needs_secret(setup, name, value):
            found.secret[name] = value
        elif value.full is None:
            found.unknown[name] = value
        else:
            found.plain[name] = value
    return found


def _needs_secret(setup: Setup, name: str, value: Value) -> bool:
    if value.full == "":
        return False
    if name.startswith(CONNECTION):
        return True
    if value.full is None:  # its text has the names of the variables that it lacks
        return is_secret(name, value.text)
    if value.full != value.text or "{{" in value.text:  # `airflow.env` would take that for a template
        return True
    return is_secret(name, value.text) and not _is_path(setup, value.text)


def _is_path(setup: Setup, text: str) -> bool:
    """Return whether a value is the path of a file or folder that Airflow has. Only its content can be secret."""
    if setup.capture is not None and text in (*setup.capture.files, *setup.capture.folders):
        return True
    if not re.fullmatch(r"/[\w./-]+", text):
        return False
    return any(is_below(text, one.target) for one in setup.volumes) or bool(setup.source_of(text))


def used_services(setup: Setup, texts: Iterable[str]) -> Iterator[str]:
    """Yield a note for each service of the compose file that these texts or the variables have as a host."""
    values = (f"{name}={one.full or one.text}" for part in for_tasks(setup) for name, one in part.items())
    text = "\n".join((*texts, *values))
    before = r"""@|://|(?i:host|server|broker|endpoint)\w*["']?\s*[=:,]\s*["']?"""
    for host, ports in setup.services.items():
        name = re.escape(host)
        if host in text and re.search(rf"""(?:{before}){name}(?![\w.-]|:\D|:\S*@)|["'=]{name}:\d""", text):
            where = f"publishes {', '.join(ports)}" if ports else "publishes no ports"
            cure = "make that name resolvable from the agents, or use an address they can reach"
            yield f"host {host} is a service in {setup.compose_file}, and {where}; {cure}"
