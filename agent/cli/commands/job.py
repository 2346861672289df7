"""`prime job`: job specs, and runs of jobs."""

from __future__ import annotations

import sys
from contextlib import suppress
from functools import partial, wraps
from pathlib import Path
from typing import IO, TYPE_CHECKING, Any, Final, cast

import click

from agent.cli.commands import triggers
from agent.cli.commands.days import (
    applied_time,
    day_option,
    local_data,
    local_time,
    note_data,
    refuse_with_day,
    zones_of_job,
)
from agent.cli.commands.local_job import checked, find, instance_of, local_run
from agent.cli.commands.named_run import stripped
from agent.cli.commands.start_times import Start, implied_start, start_of, start_option
from agent.cli.commands.submission import (
    applied_names,
    applied_params,
    config_of,
    config_option,
    data_of,
    data_options,
    local_params,
    param_option,
    pipeline_params,
    selection_of,
    submit_once,
)
from agent.cli.commands.uploads import refuse_with_spec, upload_option, uploaded
from agent.cli.common import (
    REFUSED,
    RUN_FAILED,
    USAGE,
    F,
    count,
    environment_name,
    fail,
    format_option,
    in_environment,
    listed,
    no_project,
    online,
    open_folder,
    placed,
    project_name,
    project_option,
    python_option,
    reason_option,
    show_applied,
    show_problems,
    with_reason,
    without,
)
from agent.cli.completion import applied_jobs, folder_jobs
from agent.cli.families import member_option
from agent.cli.lazy import LazyGroup, SectionedCommand
from agent.cli.option_types import TIME, TIME_OR_EMPTY, Day, Time, moment, now, read_moment
from agent.cli.project.environment import (
    applying_options,
    environment_option,
    refuse_run,
    switches,
)
from agent.cli.project.removed_jobs import RemovedJobs, leave_option
from agent.cli.terminal import formatting
from agent.cli.terminal.progress import Progress
from agent.util.collector import rare_collections
from agent.util.sizes import memory_text
from agent.util.wording import choose_wording, is_plain, shown_variables, worded

if TYPE_CHECKING:
    from agent.cli import api
    from agent.jobspec.bundle import Bundle
    from agent.project.folder import Folder, FolderJob

ADHOC: Final = "adhoc"  # project and namespace of a spec outside any project
STDIN: Final = Path("-")
SPECS: Final = frozenset({".yaml", ".yml"})  # an argument of `job run` that ends so is a file, if it exists
_IMPORTED_ON_USE: Final = {
    "code": "agent.cli.commands.job_code:job_code",
    "deployments": "agent.cli.commands.deployments:deployments",
    "disable": "agent.cli.commands.schedule:disable",
    "enable": "agent.cli.commands.schedule:enable",
    "exec": "agent.cli.commands.job_exec:exec_",
    "install": "agent.cli.commands.job_install:install",
    "list": "agent.cli.commands.job_list:list_jobs",
    "plan": "agent.cli.project.plan:plan",
    "rename": "agent.cli.commands.schedule:rename",
    "rollback": "agent.cli.commands.deployments:rollback",
    "state": "agent.cli.commands.job_state:job_state",
    "ticks": "agent.cli.commands.schedule:tick_record",
}


def _online_or_local(command: F) -> F:
    """Do as `online`, and add --local, with which the command gets the client of a private agent instead."""
    on_cluster = online(command)

    @click.option("--local", is_flag=True, help="Run the job from this folder without a cluster, and follow it.")
    @click.option(
        "--state", help="With --local, the state to start with. Default: that of the last local run.", metavar="JSON"
    )
    @wraps(on_cluster)
    def wrapped(*, local: bool, state: str | None, **options: Any) -> None:
        if local:
            from agent.cli.commands.local_run import run_locally

            run_locally(partial(command, is_local=True), options, state)
        elif state is not None:
            fail("--state requires --local", USAGE, hint="to change a job's state on a cluster, use `prime job state`")
        else:
            on_cluster(**options)

    return cast("F", wrapped)


_RUN_OPTIONS: Final = {
    "Inputs": ("--param", "--upload", "--params-from", "--partition"),
    "Following the run": ("--wait", "--follow", "--output"),
    "Time and data window": ("--start-at", "--day", "--at", "--from", "--to"),
    "Other jobs": ("--upstream", "--downstream", "--pipeline", "--depth", "--check-dependencies"),
    "Overrides": ("--config", "--asset", "--select", "--full-refresh"),
    "Running without applying": ("--local", "--state", "--file", "--namespace"),
}


@click.group(cls=LazyGroup, lazy=_IMPORTED_ON_USE)
def job() -> None:
    """Check, apply and run jobs."""


@job.command(cls=SectionedCommand, sections=_RUN_OPTIONS)
@click.argument("name", required=False, shell_complete=applied_jobs)
@member_option("name")
@day_option
@click.option(
    "--at",
    help="Scheduled time (RFC 3339), which selects the data. Default: now, or an incremental job's latest one.",
    type=TIME,
)
@start_option
@click.option("--request-id", help="Idempotency key: repeating the request returns the same run.", metavar="ID")
@click.option(
    "-s",
    "--select",
    multiple=True,
    help="Build only this dbt model; + adds its parents or children. Can be repeated.",
    metavar="[+]MODEL[+]",
)
@click.option("--full-refresh", is_flag=True, help="Build the selected dbt models and their children from scratch.")
@data_options
@config_option
@param_option
@upload_option
@click.option("--params-from", callback=stripped, help="Reuse the params and files of an earlier run.", metavar="RUN")
@click.option(
    "-f",
    "--file",
    type=click.Path(exists=True, dir_okay=False, allow_dash=True, path_type=Path),
    help="Run a spec without applying it; - is stdin. Outside a project, the project is adhoc.",
)
@click.option("--namespace", help="Namespace of a run with --file. Default: the one that contains FILE, else adhoc.")
@click.option("--upstream", is_flag=True, help="Run all upstream jobs first, as one pipeline.")
@click.option("--downstream", is_flag=True, help="Run all downstream jobs afterwards, as one pipeline.")
@click.option("--pipeline", is_flag=True, help="Same as --upstream --downstream.")
@click.option("--depth", type=click.IntRange(1, 1000), help="Maximum dependency depth to include.", metavar="N")
@click.option("--check-dependencies", is_flag=True, help="Wait for the job's dependencies. Default: start immediately.")
@reason_option
@click.option("--wait", is_flag=True, help="Wait for completion. The exit code reflects the result.")
@click.option(
    "--follow", is_flag=True, help="Stream states and logs until completion. The exit code reflects the result."
)
@project_option
@environment_option
@format_option
@_online_or_local
def run(
    client: api.Client,
    name: str | None,
    day: Day | None,
    at: Time | None,
    start_at: Start | None,
    request_id: str | None,
    select: tuple[str, ...],
    full_refresh: bool,  # noqa: FBT001
    since: Time | None,
    until: Time | None,
    asset: tuple[str, ...],
    config: tuple[str, ...],
    param: tuple[str, ...],
    upload: tuple[str, ...],
    params_from: str | None,
    file: Path | None,
    namespace: str | None,
    upstream: bool,  # noqa: FBT001  click gives flags so
    downstream: bool,  # noqa: FBT001
    pipeline: bool,  # noqa: FBT001
    depth: int | None,
    check_dependencies: bool,  # noqa: FBT001
    reason: str,
    wait: bool,  # noqa: FBT001
    follow: bool,  # noqa: FBT001
    project: str | None,
    *,
    is_local: bool = False,
) -> None:
    """Run a job on demand, alone or in a pipeline. Prints the ID and exits, unless you pass --wait or --follow."""
    from agent.cli.commands import pipeline as pipelines
    from agent.cli.project.project_settings import settings_of
    from agent.cli.project.unapplied import note_difference, wait_for_dev
    from agent.project.requests import send_jobs

    name, file = _name_or_spec(name, file)
    refuse_with_day(day and (at or since))
    body: Any = {} if at is None else {"scheduled_at": moment(at)}
    scope = pipelines.scope_of(upstream=upstream, downstream=downstream, pipeline=pipeline)
    if depth is not None and scope is None:
        fail("--depth requires --upstream, --downstream or --pipeline", USAGE)
    if scope is not None and (since or until or asset):
        fail("--from, --to and --asset apply only to a single job, not to a pipeline", USAGE)
    body |= selection_of(select, full_refresh=full_refresh, is_alone=scope is None and file is None)
    if check_dependencies and (since or until):
        fail("--check-dependencies cannot be combined with --from and --to, because such a run has no tick", USAGE)
    start_at = implied_start(start_at, has_day=bool(day), has_file=bool(file), is_local=is_local)
    wait_for_dev(client)
    if environment_name():
        refuse_run(settings_of(client, project_name(project)))
    body = with_reason(body, reason)
    if file is not None:
        from agent.cli.project.older_agent import refuse_ignored_keywords
        from agent.jobspec.intervals import zone_of
        from agent.project.job_bundles import names_of_config
        from agent.project.requests import job_body

        if scope is not None or check_dependencies:
            fail("--file runs only that spec; to include upstream or downstream jobs, apply it first", USAGE)
        refuse_with_spec(upload, params_from)
        adhoc, project = _adhoc(client, file, project)
        refuse_ignored_keywords(client, [adhoc])
        timing = partial(_adhoc_timing, client, project, adhoc)
        body |= data_of(since, until, asset, lambda: [zone_of(timing()).key])
        body |= {"scheduled_at": moment(local_time(timing(), None, day))} if day else {}
        body |= start_of(client, start_at, body)
        body["params"] = local_params(param, adhoc.file.parsed.draft, timing)
        body["spec"] = job_body(adhoc)
        body["spec"]["assets"] |= body.pop("assets", {})
        body["config"] = config_of(config, "--config", names_of_config(adhoc))
        url: Final = ("projects", project, "namespaces", namespace or adhoc.namespace or ADHOC, "runs")
        started = submit_once(lambda key: send_jobs(lambda sent: client.post(url, sent, key=key), body), request_id)
        _after_submit(client, started["run"], has_window="window" in body, wait=wait, follow=follow)
        return
    assert name is not None
    job_url: Final = ("projects", project_name(project), "jobs", name)
    body |= data_of(since, until, asset, zones_of_job(client, job_url[1], name, "window"))
    body["params"] = (pipeline_params if scope else applied_params)(client, job_url[1], name, param)
    if not is_local:
        note_difference(client, project_name(project), name)
    body["config"] = config_of(config, "--config", applied_names(client.get(job_url))) if config else {}
    body |= {"scheduled_at": applied_time(client, job_url[1], name, None, day)} if day else {}
    body |= start_of(client, start_at, body, zones_of_job(client, job_url[1], name, "schedule"))
    body |= {"check_dependencies": True} if check_dependencies else {}
    body |= {"params_from": params_from} if params_from else {}
    body["params"] |= uploaded(client, job_url[1], name, upload, body["params"])  # last, after the other checks
    if scope is None:
        started = submit_once(lambda key: client.post((*job_url, "runs"), body, key=key), request_id)
        _after_submit(client, started["run"], has_window="window" in body, wait=wait, follow=follow)
        return
    body |= {"scope": scope, **({"depth": depth} if depth is not None else {})}
    accepted = submit_once(lambda key: client.post((*job_url, "pipelines"), body, key=key), request_id)
    pipelines.after_submit(client, accepted["pipeline"], wait=wait, follow=follow)


def _name_or_spec(name: str | None, file: Path | None) -> tuple[str | None, Path | None]:
    """Return what to run: a job's name or a spec file, which may be given in place of the name."""
    if name is not None and file is None and Path(name).suffix in SPECS and Path(name).is_file():
        return None, Path(name)
    if (name is None) == (file is None):
        fail("expected either the name of a job or a spec with --file", USAGE)
    return name, file


def _after_submit(client: api.Client, started: api.RunView, *, has_window: bool, wait: bool, follow: bool) -> None:
    from agent.cli.commands.follow import end, follow_run, wait_for_run

    note_data([started] if has_window else [])
    run_id = started["id"]
    if wait or follow:  # the user may need the id before the end, which can take hours
        formatting.note(f"submitted run {run_id}")
    if follow:
        if started["gates"]:
            formatting.note(f"the run cannot start yet; `prime run explain {run_id}` shows why")
        end(client, follow_run(client, run_id, err=formatting.wants_document()), shown=True)
    elif wait:
        end(client, wait_for_run(client, run_id))
    else:
        formatting.output({"run": started}, lambda _: _show_id(run_id))


def _show_id(run_id: str) -> None:
    click.echo(run_id)
    formatting.note(f"see `prime run show {run_id}`, or follow it with `prime run logs {run_id} -f`")


def _adhoc(client: api.Client, file: Path, project: str | None) -> tuple[FolderJob, str]:
    """Return a spec from a file of any name, and the project that contains it."""
    from agent.cli.project.plugin_files import refuse_unapplied
    from agent.jobspec.errors import has_errors
    from agent.jobspec.project_files import PRIME_FILE
    from agent.project.checks.implied_keys import with_implied_keys
    from agent.project.folder import Folder, load_folder, load_project
    from agent.project.layout import find_folder

    if file.suffix == ".py":
        fail(f"--file runs a YAML spec; apply the jobs of {file}, or run one here with `prime job exec NAME`", USAGE)
    root = find_folder(Path.cwd() if file == STDIN else file)
    folder = load_project(root) if root is not None else Folder(file.parent)
    if root is not None and file.resolve() == (root / PRIME_FILE).resolve():
        fail(f"--file runs one job's file, but {file} is a project", USAGE, hint="use `prime job run NAME --local`")
    job = _from_stdin(folder) if file == STDIN else folder.job(file)
    if has_errors(folder.problems):
        show_problems(folder.problems, folder)
        fail(f"cannot run {file}", USAGE)
    show_problems(folder.ignored, folder)
    project = project or (folder.project.name if folder.project is not None else ADHOC)
    if root is not None:
        refuse_unapplied(client, project, load_folder(root), [job])
    return with_implied_keys(folder, job), project


def _adhoc_timing(client: api.Client, project: str, job: FolderJob) -> Bundle:
    """Return what decides about the ticks and windows of a spec. Exits with code 4 if it has errors."""
    from agent.jobspec.bundle import timing_bundle

    spec = job.file.parsed.job
    if spec is None:
        show_problems(job.file.parsed.problems, None)
        fail(f"cannot run {job.file.path}", REFUSED)
    presets = client.get(("projects", project))["presets"] if spec.task.window and spec.task.window.preset else {}
    return timing_bundle(spec, project, job.namespace, presets)


def _from_stdin(folder: Folder) -> FolderJob:
    """Return a spec from stdin. It has no assets and no namespace, and all its `files` start at the folder."""
    from agent.project.folder import UNNAMED, FolderJob, JobOnDisk

    try:
        text = sys.stdin.buffer.read().decode()
    except UnicodeDecodeError as error:
        fail(f"stdin is not UTF-8: {error.reason}; save the file as UTF-8", USAGE)
    return FolderJob(UNNAMED, JobOnDisk("<stdin>", text, {}, folder.defaults, names=folder.job_names), folder.packer)


@job.command()
@click.argument("name", shell_complete=applied_jobs)
@member_option("name")
@click.option("--ticks", is_flag=True, help="Show recent ticks with their runs, and upcoming ticks.")
@project_option
@format_option
@online
def show(client: api.Client, name: str, ticks: bool, project: str | None) -> None:  # noqa: FBT001
    """Show an applied job's spec, schedule state and asset names."""
    from agent.cli.commands.schedule import show_ticks

    url: Final = ("projects", project_name(project), "jobs", name)
    if ticks:
        formatting.output(client.get((*url, "ticks")), show_ticks)
    else:
        formatting.output(client.get(url), lambda response: _show_job(client, response))


def _show_job(client: api.Client, response: api.JobDetailView) -> None:
    from agent.cli.commands.schedule import next_of, reason_of

    click.echo(
        f"# {response['job']['project']}/{response['job']['namespace']}, applied {response['job']['updated_at']}"
    )
    if deployment := response.get("deployment"):  # 0.30.0 sends none
        click.echo(f"# {formatting.deployment(deployment)}")
    if status := response["schedule"]:
        data = status["next_data"]
        more = (
            reason_of(status) or f"next {'data' if data else worded('tick')} {formatting.tick(next_of(status), data)}"
        )
        click.echo(f"# schedule {status['state']}: {formatting.cell(more)}")
    if pause := response["job"]["paused"]:
        click.echo(f"# the DAG is paused: {reason_of(pause)}; it ignores assets, and requested runs wait")
    watchers = triggers.watchers_of(client, [response["job"]])
    for line in triggers.comments(response["job"], watchers):
        click.echo(f"# {formatting.cell(line)}")
    triggers.note_deliveries(watchers)
    if peak := response["peak_memory_bytes"]:
        click.echo(f"# memory: recent peak {memory_text(peak)}, request {response['memory_request'] or 'none'}")
    formatting.exact(response["yaml"].rstrip())
    for asset, digest in response["assets"].items():
        click.echo(f"# asset {asset} {digest[:12]}")
    for entry, digest in response["files"].items():
        click.echo(f"# files {entry} {digest[:12]}")


@job.command()
@click.argument("where", required=False, default=".", type=click.Path(exists=True, path_type=Path), metavar="[PATH]")
@click.option("-f", "--file", type=click.Path(exists=True, path_type=Path), help="Same as PATH.", metavar="PATH")
@click.option("--move", is_flag=True, help="Move jobs that are applied in another namespace of the project.")
@click.option(
    "--prune",
    is_flag=True,
    help="Also delete jobs that were removed from the namespace folders, and end unlisted partition keys.",
)
@leave_option
@click.option("--yes", is_flag=True, help="Delete without confirmation. Required for non-interactive --prune.")
@click.option("--force", is_flag=True, help="Check and store unchanged jobs too.")
@click.option("--accept-defaults", is_flag=True, help="Give jobs from an earlier release this release's defaults.")
@applying_options
@python_option
@format_option
@online
@rare_collections()
def apply(
    client: api.Client,
    where: Path,
    file: Path | None,
    leave: tuple[str, ...],
    move: bool,  # noqa: FBT001  click gives flags so
    prune: bool,  # noqa: FBT001
    yes: bool,  # noqa: FBT001
    force: bool,  # noqa: FBT001
    accept_defaults: bool,  # noqa: FBT001
) -> None:
    """Deploy the project's settings, plugins and jobs, or only the jobs under PATH. It stores everything or nothing."""
    from agent.cli.project import apply as applying
    from agent.cli.project.job_selection import read_jobs
    from agent.cli.project.new_defaults import has_old_jobs, stop_for_defaults
    from agent.cli.project.older_agent import refuse_ignored_keywords, refuse_unreviewed
    from agent.cli.project.plan import confirm_deletions, job_plans, told
    from agent.cli.project.project_settings import applied_settings

    if file is not None and where != Path():
        fail(f"expected one path, got {where} and --file {file}", USAGE)
    where = file or where
    if yes and not prune:
        fail("--yes is only valid with --prune", USAGE)
    folder = open_folder(where)
    name = folder.valid_project.name
    selection = read_jobs(client, folder, where, force=force)
    refuse_ignored_keywords(client, selection.jobs)
    before = applied_settings(client, folder, consistent=True)
    new_settings = applying.settings_body(before, folder, selection.own, switch=switches())
    if not accept_defaults and before is not None and has_old_jobs(client, selection):
        plans = job_plans(client, selection, before)
        refuse_unreviewed(client, plans)
        stop_for_defaults(plans)
    removed = RemovedJobs(client, selection, where, leave)
    pruned = confirm_deletions(client, selection, removed, yes=yes) if prune else {}
    if objection := removed.objection(pruned):
        fail(f"nothing was applied, because {objection.text}", REFUSED, hint=objection.hint)
    notes = [*selection.notes(), *([] if prune else removed.notes())]
    body: api.DeploymentBody = {
        "settings": new_settings,
        "plugins": applying.plugin_bodies(selection),
        "deleted": {gone: namespace for namespace, names in pruned.items() for gone in names},
        "skipped": applying.skipped_jobs(before, client, selection),
        "move": move,
        "prune_partitions": prune,
        "accept_defaults": accept_defaults,
        **applying.git_state(folder),
    }
    response = applying.deploy(client, selection, body)
    settings = applying.show_settings(before, folder, selection.own)
    applying.show_deployed(response, folder)
    notes += [*applying.skipped_job_notes(selection), *applying.unapplied_match_notes(client, selection)]
    show_applied({"notes": notes}, folder)
    applied, deleted = response["jobs"], list(response["deleted"])
    unused = [without(one, "note") for one in response["unused_state"]]
    formatting.output(
        {
            "project": name,
            "jobs": applied,
            "settings": settings,
            "unused_state": unused,
            "deployment": response["deployment"],
            **({"deleted": deleted} if prune else {}),
        },
        f"applied {count(len(applied), 'job')} to project {name}: {listed(applied)}{told(deleted)}",
    )
    selection.exit_if_refused()


@job.command()
@click.argument("name", required=False, shell_complete=applied_jobs)
@member_option("name")
@click.option("--upstream", is_flag=True, help="Show only upstream jobs.")
@click.option("--downstream", is_flag=True, help="Show only downstream jobs.")
@click.option("--fold", multiple=True, help="Collapse matching jobs into one node. Repeatable.", metavar="PATTERN")
@project_option
@click.option(
    "-o",
    "--output",
    "form",
    type=click.Choice(["ascii", "mermaid", "dot", "json"]),
    default="ascii",
    help="Output format.",
)
@online
def graph(
    client: api.Client,
    name: str | None,
    upstream: bool,  # noqa: FBT001  click gives flags so
    downstream: bool,  # noqa: FBT001
    fold: tuple[str, ...],
    project: str | None,
    form: str,
) -> None:
    """Show the dependency graph for a project or one applied job.

    A branch ends with ~ if the dependency was inferred from a query, and with . if no run waits for it.
    """
    from agent.cli.terminal import graph as drawings

    if name is None and (upstream or downstream):
        fail("--upstream and --downstream require a job name", USAGE)
    if fold and form == "json":
        fail("--fold only affects diagrams; omit it with -o json", USAGE)
    project = project_name(project)
    url: Final = ("projects", project, "graph")
    response = client.get(url, job=name, upstream=upstream, downstream=downstream)
    if form == "json":
        formatting.show_json(response)
        return
    members = {node["id"] for node in response["nodes"] if node["partition"]}
    if any(node["family"] for node in response["nodes"]) and f"{project}/{name}" not in members:
        response = client.get(url, job=name, upstream=upstream, downstream=downstream, grouped=True)
    try:
        shown = drawings.folded(response, project, fold)
    except ValueError as error:
        fail(f"--fold: {error}", USAGE)
    click.echo({"ascii": drawings.ascii_tree, "mermaid": drawings.mermaid, "dot": drawings.dot}[form](shown))
    if response["truncated"]:
        formatting.note("not all jobs are shown: name one, with --upstream or --downstream")


@job.command()
@click.argument("name", shell_complete=applied_jobs)
@click.option("--namespace", help="The job's namespace. Default: looked up by name.")
@project_option
@online
def delete(client: api.Client, name: str, namespace: str | None, project: str | None) -> None:
    """Delete a job, keeping its history. Queued runs are cancelled, and others finish without retries."""
    project = project_name(project)
    if namespace is None:
        namespace = client.get(("projects", project, "jobs", name))["job"]["namespace"]
    show_applied(client.delete(("projects", project, "namespaces", namespace, "jobs", name)))
    click.echo(f"deleted {name}")


@job.command()
@click.argument("where", required=False, default=".", type=click.Path(exists=True, path_type=Path), metavar="[PATH]")
@click.option(
    "--secrets",
    multiple=True,
    type=click.File("rb"),
    help="Secrets file for importing DAGs, in any `secret import` format. Repeatable.",
    metavar="FILE",
)
@environment_option
@python_option
@format_option
@rare_collections()
def validate(where: Path, secrets: tuple[IO[bytes], ...]) -> None:
    """Validate the jobs and tests in a project, folder or file. No agent is required."""
    from agent.cli.project.dag_report import dag_report, dag_summary
    from agent.jobspec.errors import Severity
    from agent.project.checks.offline_checks import Report, jobs_below
    from agent.project.checks.offline_checks import validate as check
    from agent.project.environments import read_environments
    from agent.project.folder import load_folder
    from agent.project.unused_variables import unused_variables
    from agent.testing.case_files import SUFFIX, read_tests

    folder = in_environment(load_folder(where))
    folder.imports_at_once = True
    if secrets:
        from agent.cli.commands.catalog import secrets_in
        from agent.project.airflow.imports import Imported

        if folder.project is None or not any(one.airflow and one.airflow.mounts for one in folder.project.namespaces):
            show_problems(folder.problems, folder)
            fail("--secrets requires airflow.mounts; `job apply` imports all other DAG files without secrets", USAGE)
        values = {name: value for file in secrets for name, value in secrets_in(file).items()}
        folder.dag_importing = lambda order: Imported(order.run_here(values if order.source.mounts else {}))
    below = None if where.resolve() == folder.root.resolve() else where
    is_test = where.is_file() and where.name.endswith(SUFFIX)
    with Progress("reading jobs") as progress:
        jobs = [] if is_test else list(progress.over(jobs_below(folder, below)))
    with Progress("checking jobs", len(jobs)) as progress:
        report = Report() if is_test else check(folder, below, jobs=progress.over(jobs))
    tests = read_tests(folder, (below,), jobs) if folder.project is not None else None
    found = (*tests.problems, *read_environments(folder)[1]) if tests is not None else ()
    unused = unused_variables(folder, jobs) if below is None else ()
    report.problems = list(dict.fromkeys([*report.problems, *found, *unused, *folder.dag_problems(below)]))
    dags = dag_report(folder, jobs, report.problems, below)
    if not folder.is_project and not report.jobs and not report.problems:
        fail(f"there is nothing to check: {no_project(where)}", USAGE)
    errors = placed(report.of(Severity.ERROR), folder)
    warnings = placed(report.of(Severity.WARNING), folder)
    if formatting.wants_document():
        lists = {"errors": errors, "warnings": warnings}
        views = {
            name: [without(problem, "severity", "code", "name", "hint") for problem in problems]
            for name, problems in lists.items()
        }
        counted = {"jobs": report.jobs, **({"tests": len(tests.cases)} if tests is not None and tests.cases else {})}
        formatting.show_json({**counted, **views, **({"airflow": dags} if dags else {})})
    else:
        formatting.problems([*errors, *warnings])
        tested = [(len(tests.cases), "test")] if tests is not None and tests.cases else []
        counts = (report.jobs, "job"), *tested, (len(errors), "error"), (len(warnings), "warning")
        click.echo(", ".join(count(*counted) for counted in counts))
        if dags:
            click.echo(dag_summary(dags))
        if not folder.is_project:
            formatting.note(f"note: plugins and variables were not checked, because {no_project(where)}")
    if errors:
        raise SystemExit(RUN_FAILED)


@job.command("compile")
@click.argument("name", shell_complete=folder_jobs)
@member_option("name")
@day_option
@click.option(
    "--at", help="Scheduled time (RFC 3339). Required without --day or --from. Default: now.", type=TIME_OR_EMPTY
)
@click.option("--instance", help="Name of a step, hook or command dependency. Default: the task.")
@data_options
@config_option
@param_option
@upload_option
@environment_option
@python_option
@format_option
def compile_(
    name: str,
    day: Day | None,
    at: Time | None,
    instance: str | None,
    since: Time | None,
    until: Time | None,
    asset: tuple[str, ...],
    config: tuple[str, ...],
    param: tuple[str, ...],
    upload: tuple[str, ...],
) -> None:
    """Render a job's variables and files for a scheduled time. Secrets appear as ***. No agent is required.

    Pass the same options as `job run` to preview that run's inputs.
    """
    from agent.jobspec.instances import tasks_of
    from agent.jobspec.plain_wording import hides_ticks
    from agent.jobspec.render.resources import run_resources, with_declared
    from agent.jobspec.render.template_context import rfc3339
    from agent.jobspec.template_lookups import MASK, Masked
    from agent.project import job_bundles

    folder, job, bundle = local_run(name, since, until, asset, config, param, upload, at=at, day=day)
    has_at = click.get_current_context().get_parameter_source("at") is click.core.ParameterSource.COMMANDLINE
    choose_wording(plain=hides_ticks(bundle.job) and bundle.interval is None)
    if not has_at and day is None and bundle.interval is None and not is_plain():
        fail("expected --day DAY, --at TIME, or a data window with --from and --to", USAGE)
    moment = local_time(bundle, at, day)
    data = local_data(bundle, moment)
    instance = instance_of(folder, bundle, instance)
    compiled = checked(folder, lambda: job_bundles.compile_job(bundle, job, moment, instance))
    texts = {path: _text(content) for path, content in compiled.files.items()}
    packed = checked(folder, lambda: job_bundles.packed_files(folder, job))
    if formatting.wants_document():
        task = compiled
        if compiled.instance not in tasks_of(bundle.job):
            task = checked(folder, lambda: job_bundles.compile_job(bundle, job, moment))
        resources = with_declared(bundle, [run_resources(bundle, task, moment, Masked(), job.file.assets)], moment)
        formatting.show_json(
            {
                "job": name,
                "scheduled_at": rfc3339(moment),
                "window": {"start": rfc3339(compiled.window.start), "end": rfc3339(compiled.window.end)},
                "envs": compiled.environment,
                "secrets": dict.fromkeys(compiled.secrets, MASK),
                "assets": texts,
                **({"files": {entry: list(one.listing.files) for entry, one in packed.items()}} if packed else {}),
                "destination": resources.destination or None,
                "sources": resources.sources,
            }
        )
        return
    window = f"window {rfc3339(compiled.window.start)} to {rfc3339(compiled.window.end)}"
    if not is_plain():
        click.echo(f"data for {data['label']}, {window}" if data else window)
    variables = shown_variables(compiled.environment)
    formatting.table(["NAME", "VALUE"], [*variables.items(), *((key, MASK) for key in compiled.secrets)])
    for path, text in texts.items():
        formatting.exact(f"\n--- {path}\n{formatting.file_text(text)}")
    for entry, one in packed.items():
        click.echo(f"\n--- files {entry}: {count(len(one.listing.files), 'file')}, not rendered; -o json lists them")


def _text(data: bytes) -> str | None:
    try:
        return data.decode()
    except UnicodeDecodeError:
        return None


@job.command("next")
@click.argument("name", shell_complete=folder_jobs)
@click.option("--after", help="Only ticks after this time (RFC 3339). Default: now.", type=TIME)
@click.option(
    "--count", "number", default=5, show_default=True, type=click.IntRange(1, 10_000), help="Number of ticks."
)
@python_option
@format_option
def next_(name: str, after: Time | None, number: int) -> None:
    """Show a job's upcoming scheduled times, if any. No agent is required."""
    from agent.jobspec.cron_entries import params_at, shown
    from agent.jobspec.errors import SpecError
    from agent.jobspec.render.template_context import rfc3339
    from agent.jobspec.ticks import next_ticks
    from agent.project.job_bundles import bundle_of

    moment = read_moment(after or now())
    folder, job, spec = find(name)
    scheduled = bool(spec.schedule.interval)
    moments = checked(folder, lambda: next_ticks(spec, moment, number)) if scheduled else []
    ticks = [rfc3339(tick) for tick in moments]
    params = params_at(spec, moments)
    if formatting.wants_document():
        formatting.show_json({"ticks": ticks} | ({"params": params} if spec.schedule.entries else {}))
    elif not scheduled:
        upstream = spec.schedule.after
        on_request = "has no schedule.interval: it runs only on demand"
        why = f"runs as soon as {upstream} has succeeded" if upstream else on_request
        if spec.schedule.continuous:
            why = "is continuous: each run starts when the previous one finishes"
        elif spec.trigger and (spec.trigger.success or spec.trigger.watcher):
            why = "has no schedule.interval: its trigger starts it"
        click.echo(f"the job {name} {why}")
    else:
        if sys.stdout.isatty():  # a pipe gets one plain time per line
            with suppress(SpecError, ValueError):  # the ticks of a job are known also if it lacks its plugin
                bundle = bundle_of(folder, job, spec, {})
                ticks = [formatting.tick(rfc3339(tick), local_data(bundle, tick)) for tick in moments]
        lines = (f"{tick}  {shown(own)}".rstrip() for tick, own in zip(ticks, params, strict=True))
        click.echo("\n".join(lines) or "no more ticks")
