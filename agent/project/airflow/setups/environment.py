"""The variables of a set-up that tasks get, and which of them are secrets."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from typing import Final

from agent.project.airflow.settings import is_for_tasks, is_secret
from agent.project.airflow.setups.setup import Setup
from agent.project.airflow.setups.words import Value
from prime._dag_contract import CONNECTION

_EXECUTOR: Final = "AIRFLOW__CORE__EXECUTOR"  # it has no effect, but DAGs read it to find out where they run
_OF_THE_IMAGE: Final = re.compile(
    r"_?AIRFLOW_(HOME|CONFIG|[UG]ID|PROJ_DIR|IMAGE_NAME|VERSION)|_\w*|(PRIME_|PIP_|UV_|PYTHON|ASTRO_|ASTRONOMER_)\w*"
    r"|PATH|HOME|USER|JAVA_HOME|SPARK_HOME|LD_LIBRARY_PATH|DEBIAN_FRONTEND|DUMB_INIT_SETSID"
    r"|EXECUTOR|LOAD_EX|DEFAULT_PASSWORD"  # of the local runner of MWAA
    r"|INSTALL|PACKAGES|REQUIREMENTS|IMAGE|VIRTUAL_ENV"  # the config of the task `airflow`
)


def for_tasks(setup: Setup) -> tuple[dict[str, Value], dict[str, Value]]:
    """Return the variables that optimus.yaml may have, and those that need a secret, also for an unknown value."""
    plain = dict[str, Value]()
    secrets = dict[str, Value]()
    for name, value in setup.env.items():
        if (name, value.full) == (_EXECUTOR, value.text):
            plain[name] = value
        elif is_for_tasks(name) and not _OF_THE_IMAGE.fullmatch(name):
            (secrets if value.full != "" and _needs_secret(name, value) else plain)[name] = value
    return plain, secrets


def _needs_secret(name: str, value: Value) -> bool:
    if value.full != value.text or "{{" in value.text:  # `airflow.env` would take that for a template
        return True
    return name.startswith(CONNECTION) or is_secret(name, value.text)


def used_services(setup: Setup, texts: Iterable[str]) -> Iterator[str]:
    """Yield a note for each service of the compose file that these texts or the variables have as a host."""
    values = (f"{name}={one.full or one.text}" for part in for_tasks(setup) for name, one in part.items())
    text = "\n".join((*texts, *values))
    before = r"""@|://|(?i:host|server|broker|endpoint)\w*["']?\s*[=:,]\s*["']?"""
    for host, ports in setup.services.items():
        name = re.escape(host)
        if host in text and re.search(rf"""(?:{before}){name}(?![\w.-]|:\D|:\S*@)|["'=]{name}:\d""", text):
            where = f"it publishes {', '.join(ports)}" if ports else "it publishes no port"
            cure = "let the agents resolve that name, or use an address that they reach"
            yield f"the host {host} is a service of {setup.compose_file}, and {where}; {cure}"
