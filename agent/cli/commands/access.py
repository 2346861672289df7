"""`prime access`: the access file, and what the caller may do."""

from __future__ import annotations

import sys
from functools import partial
from pathlib import Path
from typing import Final

import click

from agent.cli import api
from agent.cli.common import RUN_FAILED, USAGE, count, fail, format_option, online, show_applied
from agent.cli.lazy import LazyGroup
from agent.cli.terminal import formatting
from agent.util.encoding import NotUtf8, utf8_text

FILE: Final = ("access", "file")
MAY: Final = {
    "viewer": "read jobs, runs and logs",
    "operator": "read; run, retry, cancel and repair; enable and disable schedules",
    "user": "all operator permissions; change jobs and secrets; tests and overrides",
    "admin": "everything, including the cluster, tokens and the access file",
}
_dry_run: Final = click.option("--dry-run", is_flag=True, help="Only show what would change.")


@click.group(cls=LazyGroup)
def access() -> None:
    """Manage the access file, which configures SSO and namespace policies."""


@access.command()
@format_option
@online
def show(client: api.Client) -> None:
    """Show your permissions, and your namespaces' policies and current usage."""
    formatting.output(client.get(("access",)), _show_access)


def _show_access(response: api.AccessAnswer) -> None:
    click.echo(f"you are {response['name']}")
    formatting.table(["GRANT", "MAY"], [(grant, MAY.get(grant.partition("@")[0])) for grant in response["grants"]])
    if response["namespaces"] is None:
        click.echo("\nthe cluster has no policy for namespaces")
    for one in response["namespaces"] or ():
        if one["entry"] is None:
            click.echo(f"\n{one['namespace']}: not in the access file, so it cannot run anything")
            continue
        click.echo(f"\n{one['namespace']}" + (' (matched by the "*" entry)' if one["entry"] == "*" else ""))
        for key, value in _policy_lines(one).items():
            if value is not None:
                click.echo(f"  {key:<22}{value}")


def _policy_lines(one: api.NamespacePolicyView) -> dict[str, object]:
    """Return the lines of a policy. Those with None are left out."""

    def names(values: list[str]) -> str:
        return ", ".join(values) or "none"

    def limit(most: int | None) -> str:
        return ", no limit" if most is None else f" of {most}"

    has_pods = "kubernetes" in one["executors"]
    ready = count(one["instances_ready"], "instance")
    return {
        "executors": names(one["executors"]),
        "user": one["run_as"] or None,
        "agents": ", ".join(f"{label}={value}" for label, value in one["agents"].items()) or None,
        "Kubernetes namespace": one["kubernetes_namespace"] or None,
        "service accounts": names(one["service_accounts"]) if has_pods else None,
        "pod templates": names(one["pod_templates"]) if has_pods else None,
        "Docker volumes": ", ".join(one["docker_volumes"]) or None,
        "slots": f"{one['slots_taken']}{limit(one['slots'])}; {ready} waiting to start",
        "unfinished runs": f"{one['runs']}{limit(one['unfinished_runs'])}",
        "max_priority": one["max_priority"],
        "max_memory": one["max_memory"],
        "writes": None if one["writes"] is None else names(one["writes"]),
    }


@access.command()
@click.argument("file", type=click.Path(dir_okay=False, allow_dash=True))
@click.option(
    "--client-secret",
    "client_secrets",
    multiple=True,
    metavar="ISSUER=FILE",
    help='File containing the secret for an issuer with `client_secret: "***"`. Default: the stored secret.',
)
@_dry_run
@format_option
@online
def apply(client: api.Client, file: str, client_secrets: tuple[str, ...], *, dry_run: bool) -> None:
    """Replace the cluster's access file with FILE, or stdin for `-`.

    Shows the changes and any applied jobs that violate the policy. An invalid file changes nothing.
    """
    secrets = {}
    for text in client_secrets:
        issuer, _, path = text.partition("=")
        if not (issuer and path):
            fail("--client-secret: expected ISSUER=FILE", USAGE)
        secrets[issuer] = _read(path, f"the client secret of {issuer}").strip()
    text = _read(file, file)
    response = client.put(FILE, {"path": file, "yaml": text, "client_secrets": secrets, "dry_run": dry_run})
    _show_result(response, dry_run=dry_run)


def _read(path: str, what: str) -> str:
    """Return the text of a file. what: its name in messages; a user may have typed a secret in place of its path."""
    try:
        return utf8_text(sys.stdin.buffer.read() if path == "-" else Path(path).read_bytes(), what)
    except OSError as error:
        fail(f"cannot read {what}: {error.strerror}", USAGE)
    except NotUtf8 as error:
        fail(str(error), USAGE)


def _show_result(response: api.AccessAppliedView, *, dry_run: bool) -> None:
    if not formatting.wants_document():
        show_applied(response)
    formatting.output(response, partial(_show_changes, dry_run=dry_run))


def _show_changes(response: api.AccessAppliedView, *, dry_run: bool) -> None:
    changes = response["changes"]
    affected = response["affected"]
    for change in changes:
        click.echo(f"{change['effect']} {change['kind']} {change['name']}")
        for detail in change["details"]:
            click.echo(f"    {detail}")
    for job in affected:
        click.echo(f"{job['effect'].replace('_', ' ')}: {job['project']}/{job['job']}: {job['why']}")
    if more := response["affected_count"] - len(affected):
        click.echo(f"and {count(more, 'more job')}")
    if not changes:
        click.echo("no changes")
    else:
        click.echo(f"{count(len(changes), 'change')}, {'not applied (dry run)' if dry_run else 'applied'}")


@access.command()
@format_option
@online
def export(client: api.Client) -> None:
    """Print the applied access file, without comments or client secrets. The output can be reapplied."""
    response = client.get(FILE)
    if not response["yaml"]:
        formatting.note("the cluster has no access file")
    formatting.output(response, lambda _: formatting.exact(response["yaml"]))


@access.command()
@_dry_run
@click.option("--yes", is_flag=True, help="Skip confirmation.")
@format_option
@online
def delete(client: api.Client, *, dry_run: bool, yes: bool) -> None:
    """Remove the access file, ending all sessions and lifting namespace limits. Tokens keep their grants."""
    if not (dry_run or yes):
        if not sys.stdin.isatty():
            fail("this signs out all users and removes all policies; add --yes to confirm without a terminal", USAGE)
        if not click.confirm("Sign out all users and remove all namespace policies?", err=True):
            fail("nothing was changed", RUN_FAILED)
    _show_result(client.delete(FILE, dry_run=dry_run or None), dry_run=dry_run)
