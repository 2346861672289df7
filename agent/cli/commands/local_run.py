"""`prime job run --local`: runs a job of the project folder on a private agent, which ends with the command."""

from __future__ import annotations

import os
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, nullcontext
from functools import partial
from typing import TYPE_CHECKING, Any, Final, cast

import click

from agent.cli import common
from agent.cli.commands import follow
from agent.cli.commands.artifacts import save_local_artifacts
from agent.cli.commands.job_state import first_state
from agent.cli.commands.local_files import LocalFiles
from agent.cli.commands.local_job import checked, find
from agent.cli.commands.local_state import LocalState
from agent.cli.commands.pipeline import scope_of
from agent.cli.commands.private_agents import is_plain
from agent.cli.common import FOLDER, REFUSED, RUN_FAILED, USAGE, client_errors, environment_of, fail, user_name
from agent.cli.project.environment import take_dev_environment
from agent.cli.project.local_secrets import secret_values, with_local_advice
from agent.cli.terminal import formatting
from agent.client.client import Client
from agent.client.errors import Refused
from agent.config import offered_volumes
from agent.jobspec.artifacts import has_artifacts
from agent.jobspec.bundle import DEFAULT_EXECUTOR, NO_DOCKER, WITHOUT_DOCKER, approvals_of
from agent.jobspec.errors import PluginError, SpecError
from agent.jobspec.instances import Relation, named_jobs
from agent.jobspec.volumes import volume_names
from agent.project.environments import Environment
from agent.project.requests import APPLY_S, job_body, project_body, send_jobs
from agent.runtable.indexes.dependencies import JobKey, reached
from agent.testing.job_index import JobIndex
from agent.testing.private_agent import KUBERNETES, PROCESS, PrivateAgent, only_executor
from agent.util import docker_volumes
from executors.docker_engine.docker_context import adopt_context
from executors.local import cloud_identity

if TYPE_CHECKING:
    from agent.cli import api
    from agent.jobspec.jobspec import JobSpec

NEED_A_CLUSTER: Final = {
    "file": ("--file", "put the spec in a namespace folder, and pass the job's name"),
    "namespace": ("--namespace", "omit it, because the job's folder determines its namespace"),
    "request_id": ("--request-id", "omit it, because a local run cannot see earlier runs"),
    "params_from": ("--params-from", "use --param and --upload, because a local run cannot see earlier runs"),
    "check_dependencies": ("--check-dependencies", "use --upstream to run the dependencies first"),
}
"""The flag and a hint for each option of `job run` that makes no sense in a local run."""


def run_locally(command: Callable[..., None], options: Mapping[str, Any], state: str | None) -> None:
    """Apply a job to a private agent, run it there and follow it. Exits with the run's result.

    Args:
        command: the function of `job run`, which takes a client and its options.
        state: the value of --state.
    """
    _check_options(options)
    take_dev_environment()
    folder, _source, spec = find(options["name"])
    click.get_current_context().meta[FOLDER] = folder
    if options["project"] not in (None, folder.valid_project.name):
        text = f"--project {options['project']}: --local runs jobs of the current project, {folder.valid_project.name}"
        fail(text, USAGE, hint="omit --project, or change to that project's folder")
    if spec.partitions and not spec.partition:
        fail(f"{spec.name} is partitioned", USAGE, hint="choose a key with --partition KEY")
    given = first_state(spec, {}, state)
    environment = environment_of(folder) or Environment(name="")
    folder.runs_locally = True
    index = JobIndex(folder)
    running = checked(folder, lambda: _jobs_to_run(index, spec, options))
    applied = checked(folder, lambda: _jobs_to_apply(index, running))
    checked(folder, lambda: _reject_approvals(index, running))
    states = LocalState(index, applied, {} if state is None else {spec.name: given})
    states.refuse_if_lost(running)
    files = LocalFiles(folder)
    keeping = next((name for name in applied if index.job(name).spec.keep), None)
    if keeping in running:
        files.refuse_if_lost(keeping)
    executors, fallback = checked(folder, lambda: _executors(index, applied, environment))
    plain = is_plain("`prime job run --local`")
    adopt_context(os.environ)
    passed = [cloud_identity.IDENTITY]
    agent = PrivateAgent(executors, fallback, purpose="local", options=files.agent_options, passed=passed, plain=plain)
    with client_errors(), agent, _advice_about_secrets(environment), follow.runs_ending_with_command():
        secrets = secret_values(index, applied, environment)
        client = Client([agent.url], user_name())
        _check_docker(client, index, running, environment)
        _apply(client, index, applied, secrets, spec.partition or "")

        def show_results() -> None:
            if any(index.job(name).spec.api for name in running):
                _wait_for_other_runs(client, index)
            if any(has_artifacts(index.job(name).spec) for name in applied):
                save_local_artifacts(cast("api.Client", client), folder.root)
            files.note_results(sorted({run["job"] for run in _runs_in(client, index.project, "success")}))
            states.show(client, running, spec.name)

        with states.kept(client), files.in_use() if keeping else nullcontext():
            try:
                command(client=cast("api.Client", client), **{**options, "project": index.project, "follow": True})
            except SystemExit as end:
                if end.code == RUN_FAILED:  # a job can save its state before another job of its pipeline fails
                    show_results()
                raise
            show_results()


def _check_options(options: Mapping[str, Any]) -> None:
    for key, (flag, hint) in NEED_A_CLUSTER.items():
        if options[key]:
            fail(f"{flag} cannot be combined with --local", USAGE, hint=hint)
    if options["name"] is None:
        fail("--local requires the name of a job", USAGE)


def _jobs_to_run(index: JobIndex, spec: JobSpec, options: Mapping[str, Any]) -> list[str]:
    """Return the requested job, followed by the other jobs of its pipeline."""
    scope = scope_of(upstream=options["upstream"], downstream=options["downstream"], pipeline=options["pipeline"])
    if scope:  # a file that cannot be read may define a job of the pipeline
        common.checked(index.folder)
    family = index.family_of(spec.name)
    found = [family]
    if scope in ("upstream", "pipeline"):
        found += _reached(index, index.graph.upstreams, family, options["depth"])
    if scope in ("downstream", "pipeline"):
        found += _reached(index, index.graph.downstreams, family, options["depth"])
    return [name for family in dict.fromkeys(found) for name in index.members(family, spec.partition or "")]


def _jobs_to_apply(index: JobIndex, running: Sequence[str]) -> list[str]:
    """Return the jobs that will run, those that schedule or trigger them, and those that their tasks can start."""
    found = list(running)
    for name in found:  # grows in the loop
        spec = index.job(name).spec
        followed = (named for named in named_jobs(spec) if named.relation in (Relation.AFTER, Relation.TRIGGER))
        more = [other for named in followed if (other := named.name_in(index.project)) in index]
        if spec.api:
            more += [other for other in index.names if _is_valid(index, other)]
        found += [other for other in dict.fromkeys(more) if other not in found]
    return found


def _reached(index: JobIndex, edges: Callable[[JobKey], Sequence[JobKey]], name: str, depth: int | None) -> list[str]:
    """Return a job and the jobs of its project that can be reached from it."""

    def own_edges(key: JobKey) -> list[JobKey]:
        return [(project, other) for project, other in edges(key) if project == index.project and other in index]

    return [other for _project, other in reached(own_edges, (index.project, name), len(index), depth)]


def _is_valid(index: JobIndex, name: str) -> bool:
    try:
        index.instances(name)
    except SpecError, PluginError:
        return False
    return True


def _reject_approvals(index: JobIndex, names: Sequence[str]) -> None:
    for name in names:
        if approvals_of(index.instances(name)):
            text = f"job {name} requires an approval, which nobody can give in a local run"
            fail(text, USAGE, hint="run it with `prime dev` or on a cluster")


def _executors(index: JobIndex, names: Sequence[str], environment: Environment) -> tuple[list[str], str]:
    """Return the executors of the private agent, and its `fallback` setting.

    Pods run in Docker, because the user's Kubernetes context may be production.
    """
    if environment.executor:
        return [environment.executor], ",".join(map("=".join, only_executor(environment.executor)))
    wanted = {planned.executor for name in names for planned in index.instances(name)}
    if KUBERNETES in wanted:
        return sorted({PROCESS, DEFAULT_EXECUTOR, *wanted} - {KUBERNETES}), f"{KUBERNETES}={DEFAULT_EXECUTOR}"
    return sorted({PROCESS, *wanted}), ""


def _check_docker(client: Client, index: JobIndex, names: Sequence[str], environment: Environment) -> None:
    """Exit if a job needs Docker or a volume that is not available. The run would wait until its queue timeout."""
    for name in names:
        executors = {environment.executor or planned.executor for planned in index.instances(name)}
        if executors.isdisjoint((DEFAULT_EXECUTOR, KUBERNETES)):
            continue
        [agent] = client.get(["cluster"])["agents"]
        if DEFAULT_EXECUTOR not in agent["executors"]:
            fail(f"job {name} {NO_DOCKER}", REFUSED, hint=WITHOUT_DOCKER)
        for volume in volume_names(index.job(name).spec, executors):
            if volume not in docker_volumes.named_by(agent["labels"].items()):
                hint = f"choose a folder for it with {offered_volumes.VARIABLE}={volume}=FOLDER"
                fail(f"job {name} mounts the volume {volume}, which this machine does not offer", REFUSED, hint=hint)


@contextmanager
def _advice_about_secrets(environment: Environment) -> Iterator[None]:
    try:
        yield
    except Refused as error:
        raise with_local_advice(error, environment) from None


def _apply(client: Client, index: JobIndex, names: Sequence[str], secrets: Mapping[str, str], key: str) -> None:
    """Send the project's settings and plugins, the secrets and the jobs. key: the partition key of the run, or ""."""
    folder = index.folder
    project = ["projects", index.project]
    client.put(project, project_body(folder) | ({"environment": folder.environment} if folder.environment else {}))
    if folder.plugin_files:
        plugins = [{"path": file, "yaml": text} for file, text in folder.plugin_files]
        client.post([*project, "plugins"], {"plugins": plugins})
    for name, value in secrets.items():
        client.put([*project, "secrets", name], {"value": value})
    jobs = [index.job(family) for family in dict.fromkeys(map(index.family_of, names))]
    for namespace in dict.fromkeys(job.source.namespace for job in jobs):
        place = [*project, "namespaces", namespace]
        own = [job for job in jobs if job.source.namespace == namespace]
        post = partial(client.post, [*place, "jobs"], read_s=APPLY_S)
        send_jobs(post, {"specs": [job_body(job.source) for job in own]})
        for key_set in sorted({job.spec.partitions for job in own if key and isinstance(job.spec.partitions, str)}):
            client.post([*place, "partitions", key_set], {"add": [{"key": key}]})


def _wait_for_other_runs(client: Client, index: JobIndex) -> None:
    """Follow the runs that tasks have started without waiting for them, and name each run that has failed."""
    project = index.project
    while run := next((run for state in ("queued", "running") for run in _runs_in(client, project, state)), None):
        _reject_approvals(index, [run["job"]])
        formatting.note(f"waiting for run {run['id']} of {run['job']}, which a task has started")
        follow.follow_run(cast("api.Client", client), run["id"], err=formatting.wants_document())
    if jobs := Counter(run["job"] for run in _runs_in(client, project, "failed")):
        failed = common.listed([f"{job} ({common.count(number, 'run')})" for job, number in sorted(jobs.items())])
        formatting.note(f"failed: {failed}")


def _runs_in(client: Client, project: str, state: str) -> Iterator[Mapping[str, Any]]:
    cursor = None
    while True:
        page = client.get(["runs"], project=project, state=state, limit=1000, cursor=cursor)
        yield from page["runs"]
        if not (cursor := page["next_cursor"]):
            return
