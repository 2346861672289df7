"""The events and channels of `behavior.notify`. Each channel has a file of its name in `agent/leader/notify`."""

from __future__ import annotations

from typing import Final, NamedTuple


class Channel(NamedTuple):
    """A kind of channel. secret: the one for all channels of the kind. resolves: a success ends an incident there."""

    form: str
    secret: str
    resolves: bool = False


SLACK: Final = "slack"
PAGERDUTY: Final = "pagerduty"
MAIL: Final = "mail"
CHANNELS: Final = {
    SLACK: Channel("slack://#name", "NOTIFY_SLACK"),
    PAGERDUTY: Channel("pagerduty://#name", "NOTIFY_PAGERDUTY", resolves=True),
    MAIL: Channel("mail://ADDRESS", "NOTIFY_MAIL"),
}
EXPECTED: Final = f"expected {' or '.join(channel.form for channel in CHANNELS.values())}"

EVENTS: Final = {
    "failure": "failure",
    "job_failure": "failure",
    "success": "success",
    "job_success": "success",
    "retry": "retry",
    "task_retry": "retry",
    "sla_miss": "sla_miss",
    "replay": "replay",
    "missed": "missed",
    "problem": "problem",
    "approval": "approval",
    "doubtful": "doubtful",
    "stale": "stale",
}
"""The valid values of `on`, and their events."""
