"""The channels of `behavior.notify`. Each has a file of its name in `agent/leader/notify`."""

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
