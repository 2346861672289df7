"""The login for a registry, from the configuration of the `docker` command and its credential helpers.

It is read for each pull, because the passwords of cloud registries last only some hours. The SDK reads the file once,
and waits for a helper for ever.
"""

from __future__ import annotations

import json
import os
import signal
import subprocess
import tempfile
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

import docker.auth
import docker.errors
import docker.utils.config

from executors.errors import ImageError, RegistryAway

HELPER_S: Final = 60.0
HELPER_PREFIX: Final = "docker-credential-"
NO_LOGIN: Final = "credentials not found in native keychain"  # the response of a helper that has none for a registry
TOKEN_USER: Final = "<token>"  # noqa: S105  the user of a secret that is an identity token
MESSAGE_MAX: Final = 300
CONFIG_ERRORS: Final = (docker.errors.InvalidConfigFile, ValueError, TypeError, AttributeError)
"""What the SDK raises for a configuration that has the wrong form."""


@dataclass(frozen=True, slots=True)
class Login:
    """A login. source: where it is from, or why there is none. fields: for the engine; empty = anonymous."""

    source: str
    fields: Mapping[str, str] = field(default_factory=dict, repr=False)


def config_file() -> str:
    """Return the path of the configuration, whether or not it exists."""
    usual = docker.utils.config.config_path_from_environment() or str(Path("~/.docker/config.json").expanduser())
    return str(docker.utils.config.find_config_file() or usual)


def login_for(registry: str) -> Login:
    """Return the current login for a registry. Blocks. Raises ImageError, RegistryAway.

    An unreadable configuration gives no login, because public images need none.
    """
    path = config_file()
    try:
        stored = json.loads(Path(path).read_bytes())
        config = docker.auth.load_config(config_dict=stored) if stored else docker.auth.AuthConfig({})
        helper = config.get_credential_store(registry)
        fields = docker.auth.AuthConfig({"auths": config.auths}).resolve_authconfig(registry)
    except OSError as error:
        return Login(f"without a login: {path}: {error.strerror}")
    except CONFIG_ERRORS:  # their texts may quote a password
        return Login(f"without a login: {path} is not a valid configuration of Docker")
    if helper and (asked := _ask_helper(f"{HELPER_PREFIX}{helper}", registry)):
        return Login(f"with the login from {HELPER_PREFIX}{helper}", asked)
    if fields:
        return Login(f"with the login in {path}", fields)
    return Login(f"without a login: {path} has none for {registry}")


def _ask_helper(program: str, registry: str) -> dict[str, str]:
    """Return the fields of a helper's login for a registry; empty if it has none."""
    server = docker.auth.INDEX_URL if registry == docker.auth.INDEX_NAME else registry
    code, output, errors = _run(program, server)
    if code != 0 and NO_LOGIN in output:
        return {}
    if code != 0:
        message = " ".join(f"{output if 'Secret' not in output else ''} {errors}".split())[:MESSAGE_MAX]
        raise RegistryAway(f"the credential helper {program} has failed with exit code {code}: {message}")
    try:
        response = json.loads(output)
        user = response["Username"]
        secret = response["Secret"]
    except ValueError, KeyError, TypeError:
        raise RegistryAway(f"the credential helper {program} has not printed JSON with Username and Secret") from None
    if not (user or secret):
        return {}
    login = {"IdentityToken": secret} if user == TOKEN_USER else {"Username": user, "Password": secret}
    return {"ServerAddress": server, **login}


def _run(program: str, server: str) -> tuple[int, str, str]:
    """Return exit code, output and errors of a helper. Files take its output: it may leave a daemon behind."""
    try:
        with (
            tempfile.TemporaryFile("w+", errors="replace") as output,
            tempfile.TemporaryFile("w+", errors="replace") as errors,
            subprocess.Popen(
                [program, "get"], stdin=subprocess.PIPE, stdout=output, stderr=errors, start_new_session=True
            ) as process,
        ):
            try:
                process.communicate(server.encode(), HELPER_S)
            except subprocess.TimeoutExpired:
                with suppress(ProcessLookupError, PermissionError):  # macOS: the group has only zombies
                    os.killpg(process.pid, signal.SIGKILL)
                raise RegistryAway(f"the credential helper {program} has not ended within {HELPER_S:g} s") from None
            output.seek(0)
            errors.seek(0)
            return process.returncode, output.read(), errors.read()
    except (FileNotFoundError, PermissionError) as error:
        where = f"install it in the agent's PATH, or remove it from {config_file()}"
        raise ImageError(f"the credential helper {program} cannot be run: {error.strerror}; {where}") from error
    except OSError as error:
        raise RegistryAway(f"the credential helper {program} cannot be run: {error.strerror}") from error
