"""How commands address partitioned jobs: the `--partition` options, and the families that a project has applied."""

from __future__ import annotations

import functools
from collections.abc import Callable, Collection
from typing import Any, Final, cast

import click

from agent.cli import api
from agent.cli.common import REFUSED, USAGE, F, fail, listed
from agent.client.errors import suppress_refused


def _valid_keys(_context: click.Context, _option: click.Parameter, keys: tuple[str, ...]) -> list[str]:
    """Reject invalid keys. An empty one, as from an unset variable, must not select all keys."""
    for key in keys:
        from agent.jobspec.partitions import key_problem

        if problem := key_problem(key):
            fail(f"--partition: {problem}", USAGE)
    return list(keys)


def _option(text: str) -> Callable[[F], F]:
    return click.option("--partition", "partitions", multiple=True, callback=_valid_keys, help=text, metavar="KEY")


def partitions_option(command: F) -> F:
    """Add `--partition` to a command that selects several jobs. The command receives `partitions`."""
    return _option("Only this key of partitioned jobs. Can be repeated.")(command)


def member_option(*parameters: str) -> Callable[[F], F]:
    """Add `--partition` to a command for one job. The parameter that names a family receives the member's name."""

    def decorate(command: F) -> F:
        @functools.wraps(command)
        def wrapped(*args: Any, partitions: list[str], **kwargs: Any) -> Any:
            if partitions:
                named = next(filter(kwargs.get, parameters), None)
                if named is None or len(partitions) > 1:
                    fail("--partition requires a job name and a single key here", USAGE)
                kwargs[named] = f"{kwargs[named]}.{partitions[0]}"
            return command(*args, **kwargs)

        return _option("The key, if the job is partitioned.")(cast("F", wrapped))

    return decorate


def applied_families(client: api.Client, project: str) -> list[api.FamilyView]:
    """Return a project's families, including those without keys."""
    with suppress_refused(403, 404):  # a new project has none
        return client.get(("projects", project, "partitions"))["families"]
    return []


def members_of(
    client: api.Client, project: str, names: Collection[str], keys: Collection[str], namespace: str | None
) -> list[api.JobView]:
    """Return the members with these keys among some jobs, or among all jobs. Exits with code 4 if there are none."""
    url: Final = ("projects", project, "jobs")
    jobs = client.get(url, jobs=",".join(names), partitions=",".join(keys), namespace=namespace)["jobs"]
    return jobs or fail(f"no selected job has the key {listed([*keys])}; see `prime partition list`", REFUSED)
