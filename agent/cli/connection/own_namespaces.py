"""The part of a project folder that the caller's grants cover. A team applies and plans only its own namespaces."""

from __future__ import annotations

from typing import Final

from agent.cli import api

WRITERS: Final = frozenset({"user", "admin"})

Own = frozenset[str] | None  # None = the whole project


def own_namespaces(client: api.Client, project: str) -> Own:
    """Return the namespaces of a project that the caller may change, or else those that it may read.

    Without any it returns None, so that the agent refuses the first request and names the missing grant.
    """
    changed = set[str]()
    read = set[str]()
    for grant in client.get(("me",))["grants"]:
        role, _at, scope = grant.partition("@")
        granted, _slash, namespace = scope.partition("/")
        if granted in {"*", project}:
            (changed if role in WRITERS else read).add(namespace)
    names = changed or read
    return frozenset(names) if names and "" not in names else None
