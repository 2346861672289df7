"""The variables with which a developer's shell chooses an account of a cloud.

Local tasks get HOME, and so the files of all accounts. Without these variables they would use the default account.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Final, NamedTuple

IDENTITY: Final = "PRIME_CLOUD_IDENTITY"
"""In `task-environment` it stands for these variables. A local executor gets them under this name, as JSON."""


class Cloud(NamedTuple):
    """The variables of one cloud.

    Attributes:
        names, paths: those that choose an identity.
        keys: those that hold a key or a token. They are never passed on.
        scopes: those that are passed on with the identity. A job that sets only these keeps the developer's identity.
    """

    names: tuple[str, ...]
    paths: tuple[str, ...]
    keys: tuple[str, ...]
    scopes: tuple[str, ...] = ()


CLOUDS: Final = (
    Cloud(
        ("AWS_PROFILE", "AWS_DEFAULT_PROFILE", "AWS_ROLE_ARN"),
        ("AWS_CONFIG_FILE", "AWS_SHARED_CREDENTIALS_FILE", "AWS_WEB_IDENTITY_TOKEN_FILE"),
        ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"),
    ),
    Cloud(
        ("CLOUDSDK_ACTIVE_CONFIG_NAME", "CLOUDSDK_CORE_ACCOUNT", "CLOUDSDK_AUTH_IMPERSONATE_SERVICE_ACCOUNT"),
        ("GOOGLE_APPLICATION_CREDENTIALS", "CLOUDSDK_CONFIG"),
        ("CLOUDSDK_AUTH_ACCESS_TOKEN",),
        ("GOOGLE_CLOUD_PROJECT", "CLOUDSDK_CORE_PROJECT"),
    ),
    Cloud(
        ("AZURE_TENANT_ID", "AZURE_CLIENT_ID"),
        ("AZURE_CONFIG_DIR", "AZURE_FEDERATED_TOKEN_FILE"),
        ("AZURE_CLIENT_SECRET", "AZURE_STORAGE_CONNECTION_STRING", "AZURE_STORAGE_ACCOUNT_KEY"),
        ("AZURE_SUBSCRIPTION_ID",),
    ),
)


def chosen(shell: Mapping[str, str], own: Mapping[str, str]) -> dict[str, str]:
    """Return the variables of a shell for a task with its own variables. Paths become absolute."""
    return {
        name: str(Path(value).absolute()) if name in cloud.paths and not value.startswith("~") else value
        for cloud in _unchosen(own)
        for name in (*cloud.names, *cloud.paths, *cloud.scopes)
        if (value := shell.get(name)) and name not in own and not _is_inline_key(value)
    }


def notes(shell: Mapping[str, str], own: Mapping[str, str]) -> Iterator[str]:
    """Yield the lines that name what `chosen` passes on, and the keys that it withholds."""
    if names := chosen(shell, own):
        yield f"note: local tasks inherit your {', '.join(names)}, unless they set their own identity for that cloud"
    if keys := [name for cloud in _unchosen(own) for name in cloud.keys if shell.get(name)]:
        cure = "pass them as job secrets, or list them in PRIME_TASK_ENVIRONMENT"
        yield f"note: tasks do not inherit your {', '.join(keys)}, and so may use another account; {cure}"


def _unchosen(own: Mapping[str, str]) -> list[Cloud]:
    return [cloud for cloud in CLOUDS if own.keys().isdisjoint((*cloud.names, *cloud.paths, *cloud.keys))]


def _is_inline_key(value: str) -> bool:
    """Some tools take the content of a key's file in place of its path."""
    return value.lstrip().startswith("{")
