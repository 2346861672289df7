"""Warnings about lost files, steps and days in a run, or in the runs of a backfill, repair or replay."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

from agent.cli.terminal import formatting
from agent.client.errors import ClientError
from agent.util.skip_notes import conditional_skips
from agent.util.text import listed
from prime._contract import WARNINGS_FACT

if TYPE_CHECKING:
    from agent.cli import api

PAGE_RUNS: Final = 500


def warn_of_lost_work(client: api.Client, ended: api.ReplayView | api.RepairView) -> None:
    """Print each kind of warning once per job or partitioned job. Jobs with the same warning share a line."""
    newest: dict[tuple[str, str, str], tuple[str, str]] = {}
    skips = Counter[tuple[str, str]]()
    try:
        for run in _runs(client, ended["id"]):
            job = run["family"] or run["job"]
            skips.update((job, one["name"]) for one in run["instances"] if _is_conditional_skip(one))
            for instance in run["instances"]:
                warnings = formatting.lost_work(instance)
                if unlogged := _unlogged_warnings(instance):
                    warnings[WARNINGS_FACT] = "; ".join(unlogged)
                for fact, warning in warnings.items():
                    newest.setdefault((run["project"], job, fact), (warning, run["id"]))
    except ClientError as error:  # the work has ended, and its result decides the exit code
        formatting.note(f"note: cannot check the runs for warnings: {error}")
    by_warning: dict[str, dict[str, str]] = {}
    for (_project, job, _fact), (warning, run_id) in sorted(newest.items()):
        by_warning.setdefault(warning, {})[job] = run_id
    for warning, runs in by_warning.items():
        example = next(iter(runs.values()))
        formatting.note(f"warning: {listed(list(runs))}: {warning}; see `prime run show {example}`")
    for text in conditional_skips(skips):
        formatting.note(f"note: {text}")


def show_unlogged_warnings(run: api.RunView) -> None:
    """Print the warnings about a run's attempts that their logs do not contain. Items often have the same one."""
    first_instances: dict[str, str] = {}
    for instance in run["instances"]:
        for warning in _unlogged_warnings(instance):
            first_instances.setdefault(warning, instance["name"])
    for warning, name in first_instances.items():
        formatting.note(f"{run['job']}/{name}: warning: {warning}")


def _unlogged_warnings(instance: api.InstanceView) -> list[str]:
    facts = instance["attempts"][-1]["facts"] if instance["attempts"] else {}
    return [formatting.cell(line) for line in facts.get(WARNINGS_FACT, "").splitlines()]


def _is_conditional_skip(instance: api.InstanceView) -> bool:
    """Return whether `when` skipped a step or a hook. Its approval and items do not count separately."""
    is_part = instance["hook_type"] == "approval" or instance["item_of"]
    return (instance["state"], instance["reason"]) == ("skipped", "condition") and not is_part


def _runs(client: api.Client, replay_id: str) -> Iterator[api.RunView]:
    """Yield the runs of a replay or a whole repair, newest first."""
    page = client.get(("runs",), replay=replay_id, limit=PAGE_RUNS)
    yield from page["runs"]
    while page["next_cursor"]:
        page = client.get(("runs",), replay=replay_id, limit=PAGE_RUNS, cursor=page["next_cursor"])
        yield from page["runs"]
