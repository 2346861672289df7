"""The variables and files from which uv takes its settings, and those of them that can change what it installs."""

from __future__ import annotations

import os
import re
import sys
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Final

IGNORED: Final = {
    "UV_PYTHON": "set PYTHON in the task's config instead",
    "UV_ENV_FILE": "move the variables to the task's config",
}
"""Variables that change what `uv run` does and have no effect on a task, each with the remedy."""
_WITHOUT_EFFECT: Final = re.compile(
    r"""UV_(
        PYTHON | ENV_FILE | SYSTEM_PYTHON | CACHE_DIR | LINK_MODE | PROJECT_ENVIRONMENT   # dropped or replaced here
      | \w*(USERNAME|PASSWORD|TOKEN|API_KEY) | CREDENTIALS_DIR | KEYRING_PROVIDER         # how uv signs in
      | OFFLINE | NO_CACHE | NATIVE_TLS | SYSTEM_CERTS | INSECURE_HOST                    # how it downloads
      | \w*TIMEOUT | HTTP_RETRIES | CONCURRENT_\w+
      | NO_PROGRESS | NO_WRAP | LOG_CONTEXT | HIDE_BUILD_OUTPUT                           # what it prints
      | (RUN|TOOL|PUBLISH|INIT|INTERNAL)_\w+                                              # of other commands
    )""",
    re.VERBOSE,
)
_PIP_SETTINGS: Final = {
    "PIP_INDEX_URL": ("UV_DEFAULT_INDEX", "UV_INDEX_URL"),
    "PIP_EXTRA_INDEX_URL": ("UV_INDEX", "UV_EXTRA_INDEX_URL"),
    "PIP_CERT": ("SSL_CERT_FILE",),
    "REQUESTS_CA_BUNDLE": ("SSL_CERT_FILE",),
}
"""Variables that uv does not read, each with the names under which it reads the same."""
SYSTEM_CERTIFICATES: Final = (
    "/etc/ssl/certs/ca-certificates.crt",  # Debian, Alpine, Arch
    "/etc/pki/tls/certs/ca-bundle.crt",  # Red Hat
    "/etc/ssl/ca-bundle.pem",  # SUSE
)


def with_pip_settings(variables: Mapping[str, str]) -> dict[str, str]:
    """Return the variables of an attempt, with those of pip under the names that uv reads."""
    settings = dict(variables)
    for name, names in _PIP_SETTINGS.items():
        if settings.get(name) and not any(settings.get(other) for other in names):
            settings[names[0]] = settings[name]
    return settings


def deciding_variables(settings: Mapping[str, str]) -> dict[str, str]:
    """Return the variables that can change what uv installs. One that a later uv introduces counts too."""
    named = sorted(name for name in settings if name.startswith("UV_") and not _WITHOUT_EFFECT.fullmatch(name))
    return {name: settings[name] for name in named if settings[name]}


def settings_files(settings: Mapping[str, str], folder: Path) -> Iterator[str]:
    """Yield the files that uv may read for a declaration in a folder: in it and above it, of the user and of the host.

    They include the root of a workspace, with its lock file.
    """
    names = (Path.cwd() / folder).parts[1:]  # every attempt runs this, and `parents` is slow
    for depth in range(len(names), -1, -1):
        prefix = os.path.normpath("/" + "/".join(names[:depth])).removesuffix("/")
        yield from (f"{prefix}/{name}" for name in ("uv.toml", "pyproject.toml", "uv.lock"))
    user = settings.get("XDG_CONFIG_HOME") or os.path.expanduser("~/.config")  # noqa: PTH111  never raises
    for place in (user, *(settings.get("XDG_CONFIG_DIRS") or "/etc/xdg").split(":"), "/etc"):
        yield str(Path(place, "uv", "uv.toml"))


def build_variables(settings: Mapping[str, str], cache: Path, folder: Path, *, locked: bool) -> dict[str, str]:
    """Return the variables with which uv builds the environment `folder`. locked: it installs from a lock file."""
    variables = {
        "UV_PYTHON_PREFERENCE": "system",
        "UV_PYTHON_INSTALL_DIR": str(cache / "pythons"),
        **settings,
        "PATH": os.pathsep.join((str(Path(sys.executable).parent), settings.get("PATH", os.defpath))),
        "UV_CACHE_DIR": str(cache / "downloads"),
        "UV_LINK_MODE": "hardlink",  # symbolic links would break when the downloads are removed
        "UV_NO_PROGRESS": "1",
        "UV_PROJECT_ENVIRONMENT": str(folder),
        "VIRTUAL_ENV": str(folder),
    }
    if "UV_NATIVE_TLS" not in settings and any(map(os.path.isfile, SYSTEM_CERTIFICATES)):  # else uv trusts its own
        variables.setdefault("UV_SYSTEM_CERTS", "1")
    for name in ("PYTHONPATH", "UV_PYTHON", "UV_SYSTEM_PYTHON"):  # they would lead uv out of the environment
        variables.pop(name, None)
    if locked:  # pip's indexes did not count when uv wrote the lock file, and would outdate it
        for name in {"UV_DEFAULT_INDEX", "UV_INDEX"} - os.environ.keys():
            variables.pop(name, None)
    return variables
