"""The lease terms at an agent's start: those of a new cluster, and whether they fit this agent's election time.

The first terms are a command in the log and not the table's default, on which the logs of earlier releases depend. No
agent registers before that command. A crash in between therefore leaves a cluster that still counts as new.
"""

from __future__ import annotations

import asyncio
import logging
from typing import Final

from agent.config.election_time import shortest_lease_s
from agent.errors import ConfigError, Refusal
from agent.replication.replica import Replica
from agent.runtable import commands as c
from agent.runtable.rows.agent_rows import LeaseTerms
from agent.runtable.rows.model import TableImage, is_new_cluster

log = logging.getLogger(__name__)

RETRY_S: Final = 0.5


async def commit_first_terms(replica: Replica, ttl_ms: int) -> None:
    """Return once the cluster has its terms. Any cluster that is not new has them.

    Only the leader proposes them, so that no late proposal can replace the terms of an operator.
    """
    terms = LeaseTerms(ttl_ms)
    while _lacks(replica.table.rows, terms):
        changed = replica.changed()
        if replica.leads:
            try:
                await replica.propose_in_term(c.SetLeaseTerms(replica.clock_ms(), terms), replica.term)
            except Refusal as refusal:
                log.info("the terms of leases are not accepted yet", extra={"error": refusal.message})
        await asyncio.wait((changed,), timeout=RETRY_S)


async def refuse_short_terms(replica: Replica) -> None:
    """Raise ConfigError if a lease could end during an election of this agent.

    It waits for a leader, because the terms on this agent's disk may have been replaced.
    """
    if not (least_s := shortest_lease_s(replica.election_s)):
        return
    await replica.caught_up()
    if (ttl_s := replica.table.rows.leases.terms.ttl_ms / 1000) < least_s:
        raise ConfigError(
            f"--election-time {replica.election_s:g}s needs a lease TTL of {least_s:g} s or more, but the cluster's is "
            f"{ttl_s:g} s. Lower the setting, or first run `prime cluster leases --ttl {least_s:g}`"
        )


def _lacks(rows: TableImage, terms: LeaseTerms) -> bool:
    """Return whether the table needs these terms: it has others, none were set, and no agent has ever registered."""
    return is_new_cluster(rows) and rows.leases.before is None and rows.leases.terms != terms
