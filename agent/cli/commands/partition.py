"""`prime partition`: the keys of a project's partition sets."""

from __future__ import annotations

import uuid
from collections.abc import Collection
from typing import Final

import click

from agent.cli import api
from agent.cli.commands.days import option_of_a_day, zones_of_choice
from agent.cli.common import (
    REFUSED,
    USAGE,
    count,
    fail,
    format_option,
    list_format_option,
    listed,
    online,
    project_name,
    project_option,
    show_applied,
)
from agent.cli.families import applied_families
from agent.cli.lazy import LazyGroup
from agent.cli.option_types import Day, resolved
from agent.cli.project.unapplied import wait_for_dev
from agent.cli.terminal import formatting
from agent.project.requests import APPLY_S

_set_argument = click.argument("name", metavar="SET")
_keys_argument = click.argument("keys", nargs=-1, required=True, metavar="KEY...")
_namespace_option = click.option("--namespace", help="The set's namespace. Default: looked up by name.")


@click.group(cls=LazyGroup)
def partition() -> None:
    """Manage partition keys, such as customers. A job with `partitions` runs separately for each key in its set."""


@partition.command()
@_set_argument
@_keys_argument
@option_of_a_day("--from", "first", text="The keys' first day of data. Default: each job's start.")
@click.option("--reactivate", is_flag=True, help="Restore removed keys. The days since their removal become missing.")
@_namespace_option
@project_option
@format_option
@online
def add(
    client: api.Client,
    name: str,
    keys: tuple[str, ...],
    *,
    first: Day | None,
    reactivate: bool,
    namespace: str | None,
    project: str | None,
) -> None:
    """Add keys to a set. Existing keys are unchanged, unless --from is earlier than their first day.

    If some keys are invalid, the valid ones are added before the command fails.
    """
    target = _Set(client, project_name(project), namespace, name)
    day = target.day(first) if first else None
    response = target.change({"add": [{"key": key, "from": day} for key in keys], "reactivate": reactivate})
    formatting.output(response, _summary("added", response["added"]))


@partition.command()
@_set_argument
@_keys_argument
@option_of_a_day("--to", "last", text="The keys' last day of data, inclusive. Their history is kept.")
@click.option("--forget", is_flag=True, help="Delete the keys and their jobs instead. Your data is not deleted.")
@_namespace_option
@project_option
@format_option
@online
def remove(
    client: api.Client,
    name: str,
    keys: tuple[str, ...],
    *,
    last: Day | None,
    forget: bool,
    namespace: str | None,
    project: str | None,
) -> None:
    """Stop running keys after their last day, and cancel their later runs."""
    if forget == (last is not None):
        fail("expected either --to DAY with the last day of data, or --forget to delete the keys' history", USAGE)
    target = _Set(client, project_name(project), namespace, name)
    if last is None:
        response = target.change({"forget": keys})
        formatting.output(response, _summary("forgot", response["forgotten"]))
    else:
        day = target.day(last)
        response = target.change({"remove": [{"key": key, "to": day} for key in keys]})
        formatting.output(response, _summary("removed", response["removed"]))


@partition.command("list")
@click.argument("name", required=False, metavar="[SET]")
@_namespace_option
@project_option
@list_format_option
@online
def list_partitions(client: api.Client, name: str | None, namespace: str | None, project: str | None) -> None:
    """List the project's sets, or the keys in SET with their first and last days."""
    project = project_name(project)
    if name is not None:
        formatting.output(client.get(_Set(client, project, namespace, name).url, consistent=True), _show_keys)
        return
    sets = client.get(("projects", project, "partitions"), consistent=True)["sets"]
    sets = [one for one in sets if namespace in (None, one["namespace"])]
    formatting.output({"sets": sets}, lambda _: _show_sets(sets))


class _Set:
    """A named set in a cluster, which need not have any keys yet."""

    def __init__(self, client: api.Client, project: str, namespace: str | None, name: str) -> None:
        wait_for_dev(client)
        self._client = client
        self._project = project
        self._name = name
        self._namespace = namespace or self._find_namespace()
        self.url: Final = ("projects", project, "namespaces", self._namespace, "partitions", name)

    def _find_namespace(self) -> str:
        sets = self._client.get(("projects", self._project, "partitions"), consistent=True)["sets"]
        found = [one["namespace"] for one in sets if one["name"] == self._name]
        found = found or list(self._client.get(("projects", self._project))["namespaces"])
        if len(found) != 1:
            fail(f"cannot tell which namespace contains set {self._name}; add --namespace ({listed(found)})", REFUSED)
        return found[0]

    def day(self, day: Day) -> str:
        """Return a date. `today` and `yesterday` use the time zone of the set's jobs."""

        def zones() -> Collection[str]:
            names = [one["name"] for one in applied_families(self._client, self._project) if one["set"] == self._name]
            return zones_of_choice(self._client, self._project, {"jobs": names, "namespace": self._namespace})()

        return resolved(day, zones).isoformat()

    def change(self, body: api.PartitionsBody) -> api.PartitionsChangedView:
        """Send a change, and print its notes. It is safe to repeat at another agent."""
        response = self._client.post(self.url, body, key=str(uuid.uuid4()), read_s=APPLY_S)
        show_applied(response)
        return response


def _summary(verb: str, keys: list[str]) -> str:
    return f"{verb} {count(len(keys), 'key')}" + (f": {listed(keys)}" if keys else "")


def _show_sets(sets: list[api.PartitionSetView]) -> None:
    rows = []
    for one in sets:
        active = sum(key["active"] for key in one["keys"])
        rows.append((one["name"], one["namespace"], active, len(one["keys"]) - active, listed(one["families"]) or None))
    formatting.table(["SET", "NAMESPACE", "ACTIVE", "REMOVED", "JOBS"], rows)


def _show_keys(found: api.PartitionSetView) -> None:
    rows = [(key["key"], "active" if key["active"] else "removed", key["from"], key["to"]) for key in found["keys"]]
    formatting.table(["KEY", "STATE", "FROM", "TO"], rows)
    if not rows:
        formatting.note(f"the set is empty; add keys with `prime partition add {found['name']} KEY`")
