"""The notifier of an agent that a harness has assembled."""

from __future__ import annotations

from agent.leader.notify.notifier import Notifier
from agent.services import Service


def notifier_of(service: Service) -> Notifier:
    """Return a notifier with the default settings."""
    context = service.context
    return Notifier(context.replica, context.renderer, context.load, cause_of=service.alert_causes.of)
