"""The settings that a report for support may have. A new setting stays out of it until it is listed here."""

from __future__ import annotations

from typing import Final

from agent.config.settings import SETTINGS, AgentConfig

VALUES: Final = frozenset({
    "advertise", "backup-every", "backup-history", "backup-keep", "bind", "bootstrap-expect", "drain-time",
    "election-time", "ephemeral", "executors", "history-keep", "history-max", "http", "http-connections", "http-rate",
    "join", "keep-ended", "kubernetes-namespace", "kubernetes-task-address", "lease-ttl", "log-format", "log-keep",
    "log-level", "log-limit", "log-max", "memory-guard", "metrics-open", "new-cluster", "pull", "python-cache-max",
    "slots", "snapshot-every", "task-memory", "task-nice", "tests", "values-keep", "values-max", "warm-starts",
})  # fmt: skip
URLS: Final = frozenset({"backup-to", "database", "log-archive", "proxy", "public-url"})
SET_OR_NOT: Final = frozenset({
    "bootstrap-token", "cluster-key", "keep-dir", "kubernetes-pod-template", "run-as", "secret-key", "secret-sources",
    "tls-cert",
})  # fmt: skip
SET: Final = "(set)"


def reported(config: AgentConfig) -> dict[str, str]:
    """Return the listed settings by their keys, as users write them."""
    found = {}
    for setting in SETTINGS.values():
        text = setting.kind.write(getattr(config, setting.field))
        if setting.key in VALUES:
            found[setting.key] = text
        elif setting.key in URLS:
            found[setting.key] = text and plain_url(text)
        elif setting.key in SET_OR_NOT:
            found[setting.key] = text and SET
    return found


def plain_url(url: str) -> str:
    """Return a URL without its user, password, query and fragment, even if it is malformed."""
    scheme, colon, rest = url.partition("://")
    if not colon:
        return SET
    user, _at, place = rest.rpartition("@")
    if "?" in user or "#" in user:  # the `@` is in a query, or a password has a `?`; any part could be a password
        return f"{scheme}://"
    return f"{scheme}://{place.partition('?')[0].partition('#')[0]}"
