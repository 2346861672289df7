"""The variables of an agent's environment that its local tasks get: the setting `task-environment`.

Their values go from the agent to the process executor and nowhere else. They are in no bundle, log or `in/.env`.
"""

from __future__ import annotations

import json
import os
from collections.abc import Iterator, Mapping
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Final

from agent.config.secret_sources import VARIABLE, read_sources
from agent.config.settings import SETTINGS, AgentConfig
from agent.config.types import parts
from executors.local import cloud_identity

_PROXIES: Final = ("HTTP_PROXY", "HTTPS_PROXY", "ALL_PROXY", "http_proxy", "https_proxy", "all_proxy")
_NO_PROXY: Final = ("no_proxy", "NO_PROXY")
_GIT_CEILINGS: Final = "GIT_CEILING_DIRECTORIES"
_LOOPBACK: Final = ("localhost", "127.0.0.1")
DEVELOPMENT: Final = (
    "PATH",
    *("SSL_CERT_FILE", "SSL_CERT_DIR", "*_CA_BUNDLE", "NODE_EXTRA_CA_CERTS", "GIT_SSL_CAINFO"),
    *("GRPC_DEFAULT_SSL_ROOTS_FILE_PATH", "HTTPLIB2_CA_CERTS"),
    *("*_PROXY", "*_proxy"),
    *("UV_*", "PIP_*", "NETRC", "XDG_CONFIG_HOME", "XDG_CONFIG_DIRS", "XDG_CACHE_HOME", "XDG_DATA_HOME"),
)
"""What `prime dev` and `prime test` pass on: programs, certificates, proxies, and the settings of package indexes."""
_OF_STORES: Final = ("AWS_*", "AZURE_*", "GOOGLE_APPLICATION_CREDENTIALS", "FSSPEC_*")
_CREDENTIALS: Final = {
    "database": ("PGPASSWORD", "PGPASSFILE", "PGSSLKEY"),
    "log_archive": _OF_STORES,
    "backup_to": _OF_STORES,
}
"""The variables with which an agent logs in, by the setting that makes it do so."""


def for_development(environment: Mapping[str, str]) -> tuple[str, ...]:
    """Return the setting for the agents of `prime dev` and `prime test`. Its variable adds names."""
    return (*DEVELOPMENT, *parts(environment.get(SETTINGS["task_environment"].variable, "")))


def passed(config: AgentConfig, environment: Mapping[str, str]) -> dict[str, str]:
    """Return the variables that local tasks get. Raises ConfigError if the secret sources cannot be read."""
    patterns = [name for name in config.task_environment if "*" in name]
    withheld = tuple(_own(config)) if patterns else ()
    found = {
        name: value
        for name, value in environment.items()
        if name in config.task_environment
        or (any(fnmatchcase(name, one) for one in patterns) and not any(fnmatchcase(name, one) for one in withheld))
    }
    if cloud_identity.IDENTITY in config.task_environment:
        found[cloud_identity.IDENTITY] = json.dumps(cloud_identity.chosen(environment, found))
    if config.development:  # `prime dev` keeps its data in the project, where Git would find the checkout
        ceilings = (found.get(_GIT_CEILINGS), str(config.data_dir.resolve()))
        found[_GIT_CEILINGS] = os.pathsep.join(filter(None, ceilings))
    if found.get("PATH"):  # a task has another working directory
        folders = found["PATH"].split(os.pathsep)
        found["PATH"] = os.pathsep.join(str(Path(folder).absolute()) for folder in folders if folder)
    if any(found.get(name) for name in _PROXIES):  # a task reaches its agent on loopback
        either = found.get(_NO_PROXY[0]) or found.get(_NO_PROXY[1], "")
        for name in _NO_PROXY:
            hosts = parts(found.get(name) or either)
            found[name] = "*" if hosts == ("*",) else ",".join(dict.fromkeys((*hosts, *_LOOPBACK)))
    return found


def _own(config: AgentConfig) -> Iterator[str]:
    """Yield the variables that no pattern passes on, because they can hold keys, tokens and secrets of prime (P8)."""
    yield "PRIME_*"
    for setting, names in _CREDENTIALS.items():
        scheme, is_url, _place = getattr(config, setting).partition("://")
        if is_url and scheme not in ("sqlite", "file"):
            yield from names
    if config.secret_sources:
        for entries in read_sources(Path(config.secret_sources)).values():
            yield from (source.place[0] for source in entries.values() if source.kind == VARIABLE)


def shared_python_cache(environment: Mapping[str, str]) -> str:
    """Return the setting `python-cache` for `prime dev` and `prime test`, which keep packages between their starts.

    It is "" if the user has no folder for caches that can be written.
    """
    if named := environment.get(SETTINGS["python_cache"].variable):
        return named
    caches = Path(environment.get("XDG_CACHE_HOME") or Path(environment.get("HOME", ""), ".cache"))
    folder = caches / "prime" / "python"
    existing = next(path for path in (folder, *folder.parents) if os.access(path, os.F_OK))
    return str(folder) if folder.is_absolute() and os.access(existing, os.W_OK) else ""
