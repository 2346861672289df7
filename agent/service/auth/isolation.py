"""What a cluster rejects while its local tasks are not isolated from their agent, or from each other (P8)."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Final

from agent.errors import Refusal
from agent.runtable.rows.catalog_rows import Role
from agent.runtable.rows.grant_rows import Grant
from agent.runtable.table import Table
from agent.service.auth.rights import Rights
from agent.util.text import listed
from agent.util.user_labels import EXPOSED_KEYS

_PROCESS: Final = "process"


def exposed_agents(table: Table) -> list[str]:
    """Return the agents whose tasks can read their keys. A policy gives all local tasks other users."""
    if table.rows.access.namespaces is not None:
        return []
    return sorted(agent.id for agent in table.rows.agents.values() if EXPOSED_KEYS in agent.labels)


def exposure_text(agents: list[str]) -> str:
    """Return what is wrong with these agents, and the fix."""
    return (
        f"local tasks on {listed(agents)} can read their agent's keys, so only admins may change code or secrets. "
        "Run `prime install` on each such host, or set `run-as`: docs/upgrading.md#separate-tasks-from-the-agent"
    )


def code_ban(table: Table, rights: Rights) -> str:
    """Return why a caller must not change code or secrets, whose tasks would make it an admin. "": it may."""
    if rights.everywhere(Role.ADMIN) or not rights.somewhere(Role.USER):
        return ""
    agents = exposed_agents(table)
    return exposure_text(agents) if agents else ""


def grants_in(table: Table, now_ms: int) -> Iterator[tuple[Grant, ...]]:
    """Yield the grants of each valid token, and of each binding."""
    for token in table.rows.tokens.values():
        if token.expires_at_ms is None or now_ms < token.expires_at_ms:
            yield token.granted
    for binding in table.rows.access.bindings:
        yield binding.grants


def refuse_second_team(table: Table, present: Iterable[Iterable[Grant]], added: Iterable[Iterable[Grant]]) -> None:
    """Raise Refusal("policy_needed") if another team could run code beside the others, as the same system user.

    Call it only if the cluster is to have no policy. present, added: the grants of each token or binding.
    """
    if not any(_PROCESS in agent.executors for agent in table.rows.agents.values()):
        return
    known = _teams(present)
    teams = known | _teams(added)
    if len(teams) > 1 and teams != known:
        text = (
            f"without a policy, all local tasks run as one system user, so the holders of {listed(sorted(teams))} "
            "could read each other's secrets. Apply a policy first: docs/teams.md#policies"
        )
        raise Refusal("policy_needed", text, 409)


def _teams(holders: Iterable[Iterable[Grant]]) -> set[str]:
    """Return each different set of `user` grants, as a text. A user of the whole cluster is not a team."""
    teams = set()
    for grants in holders:
        own = {grant for grant in grants if grant.role in (Role.USER, Role.ADMIN)}
        if own and all(grant.project for grant in own):
            teams.add("+".join(sorted(map(str, own))))
    return teams
