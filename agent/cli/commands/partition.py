"""`prime partition`: the keys of a project's partition sets."""

from __future__ import annotations

import uuid
from collections.abc import Callable, Collection, Iterable
from pathlib import Path
from typing import IO, Any, Final

import click

from agent.cli import api, key_files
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
from agent.cli.key_files import KeyRow
from agent.cli.lazy import LazyGroup
from agent.cli.option_types import Day, resolved
from agent.cli.project.unapplied import wait_for_dev
from agent.cli.terminal import formatting
from agent.project.requests import APPLY_S

_set_argument = click.argument("name", metavar="SET")
_namespace_option = click.option("--namespace", help="The set's namespace. Default: looked up by name.")


def _key_options[F: Callable[..., Any]](command: F) -> F:
    """Add the arguments and options that give the keys. The command passes them to `_read_keys`."""
    no_header = "The first line of --file is a key, even if it looks like a header."
    column = "The column of --file that contains the keys. Default: key."
    file = "Read the keys from a list or a CSV file, or from standard input with -."
    command = click.option("--no-header", is_flag=True, help=no_header)(command)
    command = click.option("--column", metavar="NAME", help=column)(command)
    command = click.option("--file", type=click.File("rb"), metavar="FILE", help=file)(command)
    return click.argument("keys", nargs=-1, metavar="[KEY...]")(command)


def _read_keys(
    day_column: str, *, keys: tuple[str, ...], file: IO[bytes] | None, column: str | None, no_header: bool
) -> list[KeyRow]:
    """Return the keys in the arguments or in the file. Exits with code 2 if they are missing or unclear."""
    if bool(keys) == (file is not None):
        fail("expected either KEY arguments or --file FILE", USAGE)
    if file is None:
        if column or no_header:
            fail("--column and --no-header require --file FILE", USAGE)
        return [KeyRow(key) for key in keys]
    if column and no_header:
        fail("expected either --column NAME or --no-header", USAGE)
    try:
        data = file.read(key_files.BYTES_MAX + 1)
        rows = key_files.read_keys(data, day_column, column=column, has_header=not no_header, warn=_warn)
    except key_files.KeyFileError as error:
        fail(f"{getattr(file, 'name', '<stdin>')}: {error.reason}", USAGE, hint=error.hint)
    if not rows:
        formatting.note("warning: the file contains no keys")
    return rows


def _warn(text: str) -> None:
    formatting.note(f"warning: {formatting.cell(text)}")


def _warn_about_files(set_name: str, keys: Iterable[str]) -> None:
    """Warn about new keys that name a local file. The agent already warns about those with a usual extension."""
    from agent.jobspec.partitions import file_name_warning, has_file_extension

    for key in keys:
        if Path(key).is_file() and not has_file_extension(key):
            formatting.note(file_name_warning(set_name, key))


@click.group(cls=LazyGroup)
def partition() -> None:
    """Manage partition keys, such as customers. A job with `partitions` runs separately for each key in its set."""


@partition.command()
@_set_argument
@_key_options
@option_of_a_day("--from", "first", text="The keys' first day of data. Default: each job's start.")
@click.option("--reactivate", is_flag=True, help="Restore removed keys. The days since their removal become missing.")
@_namespace_option
@project_option
@format_option
@online
def add(
    client: api.Client,
    name: str,
    *,
    first: Day | None,
    reactivate: bool,
    namespace: str | None,
    project: str | None,
    **given: Any,
) -> None:
    """Add keys to a set. Existing keys are unchanged, unless --from is earlier than their first day.

    A CSV file can give each key its own first day, in a column named `from`. If some keys or dates are invalid, the
    valid ones are added before the command fails.
    """
    rows = _read_keys("from", **given)
    target = _Set(client, project_name(project), namespace, name)
    day = target.day(first) if first else None
    added: list[api.AddedKeyBody] = [{"key": row.key, "from": row.day or day} for row in rows]
    response = target.change({"add": added, "reactivate": reactivate}, rows)
    _warn_about_files(name, (key for key in given["keys"] if key in response["added"]))
    formatting.output(response, _summary("added", response["added"]))


@partition.command()
@_set_argument
@_key_options
@option_of_a_day("--to", "last", text="The keys' last day of data, inclusive. Their history is kept.")
@click.option("--forget", is_flag=True, help="Delete the keys and their jobs instead. Your data is not deleted.")
@_namespace_option
@project_option
@format_option
@online
def remove(
    client: api.Client,
    name: str,
    *,
    last: Day | None,
    forget: bool,
    namespace: str | None,
    project: str | None,
    **given: Any,
) -> None:
    """Stop running keys after their last day, and cancel their later runs.

    A CSV file can give each key its own last day, in a column named `to`. To forget a key that you deleted from a
    job's fixed list, give the job's name as SET.
    """
    rows = _read_keys("to", **given)
    lacks_days = last is None and any(row.day is None for row in rows)
    if (forget and last is not None) or (lacks_days and not forget):
        fail("expected either --to DAY with the last day of data, or --forget to delete the keys' history", USAGE)
    target = _Set(client, project_name(project), namespace, name)
    if forget:
        response = target.change({"forget": [row.key for row in rows]})
        formatting.output(response, _summary("forgot", response["forgotten"]))
        return
    day = target.day(last) if last else ""
    removed: list[api.RemovedKeyBody] = [{"key": row.key, "to": row.day or day} for row in rows]
    if undated := [one["key"] for one in removed if not one["to"]]:
        formatting.note(f"note: {listed(undated)}: not removed, because the file gives no last day")
    response = target.change({"remove": [one for one in removed if one["to"]]}, rows)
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
        found = client.get(_Set(client, project, namespace, name).url, consistent=True)
        if not found["keys"]:  # it may be a job that lists its own keys
            listing = (one for one in applied_families(client, project) if one["set"] is None and one["name"] == name)
            found["keys"] = [key for one in listing for key in one["keys"]]
        formatting.output(found, _show_keys)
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
        known = self._client.get(("projects", self._project, "partitions"), consistent=True)
        with_lists = [one for one in known["families"] if one["set"] is None]
        found = [one["namespace"] for one in known["sets"] if one["name"] == self._name]
        found = found or [one["namespace"] for one in with_lists if one["name"] == self._name]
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

    def change(self, body: api.PartitionsBody, rows: Iterable[KeyRow] = ()) -> api.PartitionsChangedView:
        """Send a change, and print its notes. It is safe to repeat at another agent."""
        if any(row.day for row in rows):  # a bad date in a file must not block the other keys
            body = {**body, "partial": True}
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
