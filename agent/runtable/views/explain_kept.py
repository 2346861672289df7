"""Why an instance waits for the kept folder of its namespace (P11)."""

from __future__ import annotations

from collections.abc import Container

from agent.runtable.rows.model import Run
from agent.runtable.table import Table
from agent.util.kept_names import OFFERED, folder_label, folder_name
from agent.util.text import listed


def why_no_folder(table: Table, run: Run, labels: Container[tuple[str, str]]) -> str:
    """Return why no present agent has the kept folder that these labels ask for; "" = one has, or none is asked for."""
    if folder_label(key := f"{run.project}/{run.namespace}") not in labels:
        return ""
    label = folder_label(key)[0]
    row = table.rows.kept.get(key)
    agents = table.rows.agents
    offers = {name: agents[name].labels[label] for name in sorted(agents) if label in agents[name].labels}
    holders = [name for name, value in offers.items() if value == OFFERED]
    if any(not (agents[name].lost or agents[name].draining) for name in holders):
        return ""
    what = f"waiting for {key}'s kept folder (`keep`)"
    cure = f"if it is gone for good, an admin can run `prime cluster move-keep {key} AGENT`"
    if holders:
        states = [f"{name} ({'lost' if agents[name].lost else 'draining'})" for name in holders]
        return f"{what}, which is only on {listed(states)}; {cure}"
    if offers:
        return f"{what}, which cannot be created: {listed([f'{name}: {why}' for name, why in offers.items()])}"
    if row is None:
        return f"{what}, which the first suitable agent will create; ephemeral agents need --keep-dir"
    policy = table.rows.access.policy(run.project, run.namespace)
    name = folder_name(key, policy.run_as if policy is not None else "")
    origin = row.agent or "a volume"
    return f"{what}, created on {origin}: no agent can find its marker in {name} under --keep-dir; {cure}"
