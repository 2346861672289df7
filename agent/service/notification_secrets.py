"""The check of `job apply` that the secrets of a job's channels can work. It sends nothing and quotes no value."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial

from agent.jobspec.render import notifications
from agent.jobspec.render.notifications import NotificationTarget
from agent.leader.notify.notifier import SECRET_CHECKS
from agent.rendering.renderer import SecretUnread
from agent.security.keyring import SecretError
from agent.service.context import Context

SecretCheck = Callable[[NotificationTarget], None]


def secret_check(context: Context, project: str, namespace: str) -> SecretCheck:
    """Return a function that raises NotificationError if the current secret of a channel cannot work."""
    renderer = context.renderer
    return partial(_check, renderer.opened(renderer.secrets(context.replica.table, project, namespace)))


def _check(secrets: Mapping[str, str], target: NotificationTarget) -> None:
    try:
        name, value = notifications.secret_of(target, secrets)
    except SecretUnread:  # an apply does not wait for the files and commands of external secrets
        return
    except SecretError as error:
        raise notifications.NotificationError(f"{target.shown} cannot be notified: {error}") from None
    if target.scheme in SECRET_CHECKS:
        try:
            SECRET_CHECKS[target.scheme](value)
        except ValueError as error:
            raise notifications.unusable(target, name, str(error)) from None
