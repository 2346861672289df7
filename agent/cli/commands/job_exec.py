"""`prime job exec`: one instance of a job in the foreground, to debug it."""

from __future__ import annotations

import json
import os
import re
import sys
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

import click

from agent.cli.commands.days import day_option, local_data, local_time
from agent.cli.commands.exec_inputs import SourceRun, as_file
from agent.cli.commands.job_state import show_new_state, starting_from
from agent.cli.commands.local_job import checked, instance_of, local_files, local_run
from agent.cli.commands.named_run import stripped
from agent.cli.commands.submission import config_option, data_options, param_option
from agent.cli.commands.uploads import upload_option
from agent.cli.common import (
    REFUSED,
    RUN_FAILED,
    USAGE,
    agent_options,
    client_errors,
    environment_of,
    fail,
    listed,
    python_option,
)
from agent.cli.completion import folder_jobs
from agent.cli.families import member_option
from agent.cli.lazy import Command
from agent.cli.option_types import TIME_OR_EMPTY, Day, Time, now
from agent.cli.project.environment import environment_option, take_dev_environment
from agent.cli.terminal import formatting
from agent.cli.terminal.streams import plain
from prime._contract import DEBUGGER, INPUTS_FILE, RETURN_KEY, RUN_FILE, WATCH_PREVIEW

if TYPE_CHECKING:
    from datetime import datetime

    from agent.jobspec.bundle import Bundle
    from agent.jobspec.errors import Problem
    from agent.jobspec.render.compile import Compiled
    from agent.jobspec.template_lookups import TaskOutputs
    from agent.project.environments import Environment
    from agent.project.folder import Folder, FolderJob

TICK_KEYS: Final = ("results", "note")  # that only some ticks in `.inputs.json` have
NOT_GIVEN: Final = "`job exec` runs one instance; pass earlier instances' outputs with --outputs FILE or --from-run RUN"


@click.command("exec", cls=Command)
@click.argument("name", shell_complete=folder_jobs)
@click.argument("command", nargs=-1, metavar="[-- COMMAND]")
@member_option("name")
@click.option("--at", help="Scheduled time (RFC 3339). Default: as in `job run`.", type=TIME_OR_EMPTY)
@day_option
@click.option(
    "--from-run",
    callback=stripped,
    help="Reuse a cluster run's time, window, params and input values, but not its secrets.",
    metavar="RUN",
)
@click.option("--instance", help="Name of a step, item, hook or command dependency. Default: the task.")
@click.option("--item", help="The for_each value to run.", metavar="VALUE")
@click.option(
    "--outputs",
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    help='Outputs of earlier instances, as JSON: {"INSTANCE": {"KEY": VALUE}}.',
)
@click.option(
    "--inputs",
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    help='Outputs of upstream jobs, as JSON: {"JOB": {"KEY": VALUE}}, or the content of an .inputs.json.',
)
@click.option(
    "--state", help="Job state to start with. Default: the initial values. Changes are not saved.", metavar="JSON"
)
@click.option(
    "--debug",
    is_flag=True,
    help="Break into pdb at the start of a DAG task or Python function, and on uncaught exceptions.",
)
@data_options
@config_option
@param_option
@upload_option
@environment_option
@agent_options
@click.option("--yes", is_flag=True, help="Skip confirmation when using an environment that has a host.")
@python_option
def exec_(
    name: str,
    command: tuple[str, ...],
    *,
    at: Time | None,
    day: Day | None,
    from_run: str | None,
    instance: str | None,
    item: str | None,
    outputs: Path | None,
    inputs: Path | None,
    state: str | None,
    debug: bool,
    since: Time | None,
    until: Time | None,
    asset: tuple[str, ...],
    config: tuple[str, ...],
    param: tuple[str, ...],
    upload: tuple[str, ...],
    yes: bool,
) -> None:
    """Run a job's task locally in the foreground, for debugging. This writes real data.

    The task gets its usual window, config, files and packages. Nothing is recorded and no alerts are sent. Pass
    COMMAND, such as a shell, to run it instead of the task. Exits with the task's exit code. Only --from-run needs an
    agent.
    """
    from agent.cli.project.foreground import Execution, closed_folder, execute, job_dir
    from agent.jobspec.bundle import spec_of
    from agent.jobspec.python_calls import step_kind
    from agent.migrations.old_plugins import variables_without_run
    from agent.project.job_bundles import packed_files
    from prime._dag_contract import EARLIER_FILE

    if from_run and (at or day or outputs or inputs):
        fail("--from-run supplies the time and inputs; use it without --at, --day, --inputs and --outputs", USAGE)
    source = None if from_run is None else SourceRun.find(from_run, name)
    take_dev_environment()
    if source is not None:
        name = source.detail["run"]["job"]  # the member, if the job is partitioned
        if source.interval is not None and not (since or until):
            since, until = source.interval.start, source.interval.end
        param = (*source.params(but=(*param, *upload)), *param)
        instance, item = source.chosen(instance, item)
    folder, job, bundle = local_run(
        name, since, until, asset, config, param, upload, at=at, day=day, keeps_imports=True
    )
    bundle = starting_from(bundle, source.state() if source is not None else {}, state)
    moment = source.at if source is not None else local_time(bundle, at, day).replace(microsecond=0)
    instance, number = _numbered(bundle, instance, item) if source is None else (instance, None)
    instance = instance_of(folder, bundle, instance)
    environment = environment_of(folder)
    is_dag = step_kind(spec_of(bundle.job, instance).config).of_dag
    earlier = _earlier_outputs(folder, bundle, outputs)
    if source is None:
        label, value = _item(
            folder,
            job,
            bundle,
            instance,
            item if number is None else number,
            moment,
            earlier if outputs and not is_dag else None,
        )
    else:
        earlier |= source.outputs(bundle, instance)
        label, value = source.item(bundle, instance, item)
    scratch = click.get_current_context().with_resource(closed_folder())
    place = job_dir(scratch, in_container=_executor(bundle, instance, environment) == "docker")
    render = partial(_render, folder, job, bundle, instance, moment, environment, earlier, value, place)
    compiled = checked(folder, render)
    if source is None:
        compiled = _with_steps(bundle, _with_inputs(bundle, compiled, inputs, moment), earlier)
    files, sent = source.inputs(bundle, instance, label) if source is not None else ({}, [])
    if is_dag and (outputs or source):  # its task has no agent from which it could read them
        files[EARLIER_FILE] = outputs.read_bytes() if outputs else as_file(earlier)
    for_old_copy = variables_without_run(bundle, bundle.plugins[spec_of(bundle.job, instance).name])
    variables = {**for_old_copy, **compiled.environment, **_preview(bundle)}
    compiled = replace(compiled, files={**compiled.files, **files}, environment=variables)
    compiled = _with_debugger(bundle, compiled) if debug else compiled
    archives = {entry: one.data for entry, one in checked(folder, lambda: packed_files(folder, job)).items()}
    values = f"environment {environment.name}" if environment else folder.project_file
    _announce(bundle, compiled, moment, f"{name}/{label}", values)
    in_container = _in_container(bundle, instance, environment)
    formatting.note(f"note: nothing is recorded; {listed(list(_left_out(bundle)))} do not apply")
    if environment is not None and environment.host and not yes:
        _confirm(environment)
    execution = Execution(
        bundle=bundle,
        compiled=compiled,
        instance=label,
        scheduled_at=moment,
        archives=archives,
        in_container=in_container,
        root=folder.root,
        values=sent,
        uploads=local_files(bundle.job, upload),
        command=command,
    )
    with client_errors():
        code, written = checked(folder, lambda: execute(execution, scratch))
    if written.note:
        formatting.note(plain(f"note: {written.note}"))
    if written.data is not None:
        _show(written.data)
    if bundle.job.state and code == 0:
        show_new_state(bundle.job.state, written, is_item=value is not None)
    raise SystemExit(code)


def _announce(bundle: Bundle, compiled: Compiled, at: datetime, instance: str, values: str) -> None:
    """Print what is about to run, and for which window. values: where its variables and secrets come from."""
    from agent.jobspec.manual_windows import open_window_warning
    from agent.jobspec.render.template_context import rfc3339

    window = f"{rfc3339(compiled.window.start)} to {rfc3339(compiled.window.end)}"
    window = f"{data['label']} ({window})" if (data := local_data(bundle, at)) else window
    formatting.note(plain(_announcement(bundle, instance, window, values)))
    if warning := open_window_warning(bundle, at, now()):
        formatting.note(warning)


def _announcement(bundle: Bundle, instance: str, window: str, values: str) -> str:
    if bundle.job.feeds:
        effect = "it reads the real source, and prints one event without acknowledging it"
        return f"running {bundle.job.feeds.source} here with values from {values}; {effect}"
    return f"running {instance} here for {window} with values from {values}; it writes real data"


def _preview(bundle: Bundle) -> dict[str, str]:
    """Return the variable that makes a watcher print one event and exit. Other jobs get none."""
    return {WATCH_PREVIEW: json.dumps(bundle.job.feeds.state)} if bundle.job.feeds else {}


def _show(blob: bytes) -> None:
    """Print the outputs of an instance, and the type of a function's value if JSON does not show it."""
    from agent.jobspec.task_outputs import decode_outputs
    from agent.util.value_file import header_of, size_of

    header = header_of(blob)
    outputs = decode_outputs(blob)
    if header is not None and not header.gone and (header.tagged or not outputs):
        shape = f", {' x '.join(map(str, header.about.shape))}" if header.about.shape else ""
        click.echo(plain(f"value: {header.about.type}{shape}, {size_of(header, blob)} bytes {header.url}".rstrip()))
    if outputs:
        click.echo(f"outputs: {formatting.inline_json(outputs)}")


def _confirm(environment: Environment) -> None:
    text = plain(f"environment {environment.name} belongs to the cluster at {environment.host}")
    if not sys.stdin.isatty():
        fail(f"{text}: add --yes to use its values without a prompt", USAGE)
    if not click.confirm(f"{text}. Run with its values?", err=True):
        fail("nothing was run", RUN_FAILED)


def _left_out(bundle: Bundle) -> Iterator[str]:
    """Yield what a run has, and this command has not."""
    from agent.jobspec.instances import has_conditions

    job = bundle.job
    yield from ["dependencies"] if job.dependencies else []
    yield from ["the other instances"] if job.hooks or job.steps or job.task.for_each is not None else []
    yield from ["`when` conditions"] if has_conditions(job) else []
    yield from ("retries", "limits and alerts")


def _executor(bundle: Bundle, instance: str, environment: Environment | None) -> str:
    """Return the executor with which an instance runs here. Exits if it needs Docker, and that is missing."""
    from agent.cli.project.foreground import PROCESS, has_docker
    from agent.jobspec.bundle import NO_DOCKER, WITHOUT_DOCKER, executor_of, spec_of

    own = executor_of(bundle, spec_of(bundle.job, instance))
    wanted = (environment.executor if environment is not None else "") or own
    if wanted not in ("docker", "kubernetes"):
        return PROCESS
    if not has_docker():
        fail(f"job {bundle.job.name} {NO_DOCKER}", REFUSED, hint=WITHOUT_DOCKER)
    return "docker"


def _in_container(bundle: Bundle, instance: str, environment: Environment | None) -> bool:
    """Return whether an instance runs in its image. Print a note if it runs with another executor than its own."""
    from agent.jobspec.bundle import executor_of, spec_of

    own = executor_of(bundle, spec_of(bundle.job, instance))
    used = _executor(bundle, instance, environment)
    if used != own:
        how = "in Docker" if used == "docker" else "as a local process, without an image"
        formatting.note(plain(f"note: its executor is {own}, but here it runs {how}"))
    return used == "docker"


def _earlier_outputs(folder: Folder, bundle: Bundle, file: Path | None) -> dict[str, TaskOutputs]:
    """Return the outputs of each instance from --outputs. A list has the `results` of a task with `for_each`."""
    import msgspec

    from agent.jobspec.bundle import approvals_of, plan
    from agent.jobspec.template_lookups import TaskOutputs

    planned = checked(folder, lambda: plan(bundle))
    found = {one.name: TaskOutputs({}, NOT_GIVEN) for one in planned}
    found |= dict.fromkeys(approvals_of(planned), TaskOutputs({"by": "", "at": "", "reason": ""}))  # nobody is asked
    kind = dict[str, dict[str, object] | list[dict[str, object]]]
    try:
        given = msgspec.json.decode(file.read_bytes(), type=kind) if file is not None else {}
    except (ValueError, RecursionError) as error:
        fail(f'--outputs {file}: expected JSON such as {{"INSTANCE": {{"KEY": 1}}}}: {error}', USAGE)
    for name, values in given.items():
        outputs = TaskOutputs(values) if isinstance(values, dict) else TaskOutputs({}, results=tuple(values))
        found[instance_of(folder, bundle, name)] = outputs
    return found


def _with_inputs(bundle: Bundle, compiled: Compiled, file: Path | None, at: datetime) -> Compiled:
    """Return an instance with the `.inputs.json` that --inputs gives. An object is the outputs of a single tick."""
    import msgspec

    from agent.jobspec.instances import tasks_of
    from agent.jobspec.partitions import inputs_of
    from agent.util.timestamps import milliseconds, timestamp
    from agent.worker.start.wanted import jobs_read, wanted_by

    known = bundle.job.inputs or ()
    wanted = jobs_read(bundle.job, wanted_by(bundle.job, compiled.instance))
    if file is None and not (wanted and compiled.instance in tasks_of(bundle.job)):
        return compiled
    kind = dict[str, dict[str, object] | list[dict[str, object]]]
    try:
        given = msgspec.json.decode(file.read_bytes(), type=kind) if file is not None else {}
    except (ValueError, RecursionError) as error:
        fail(f'--inputs {file}: expected JSON such as {{"JOB": {{"KEY": 1}}}}: {error}', USAGE)
    if not {*wanted} <= inputs_of(bundle.job, given) <= {*known}:
        expected = (
            f"--from-run RUN, or --inputs FILE with the outputs of {listed(known)}"
            if known
            else "no --inputs for this job"
        )
        fail(plain(f"expected {expected}, got {listed(list(given)) or 'none'}"), USAGE)
    usual = {"scheduled_at": timestamp(milliseconds(at)), "run": "", "state": "success", "outputs": {}}
    ticks = {name: [{"outputs": one}] if isinstance(one, dict) else one for name, one in given.items()}
    if strange := sorted({key for each in ticks.values() for tick in each for key in tick} - {*usual, *TICK_KEYS}):
        fail(plain(f"--inputs {file}: unknown tick key {strange[0]}; put values under `outputs`"), USAGE)
    data = msgspec.json.encode({name: [usual | tick for tick in each] for name, each in ticks.items()})
    return replace(compiled, files={**compiled.files, INPUTS_FILE: data})


def _with_steps(bundle: Bundle, compiled: Compiled, earlier: Mapping[str, TaskOutputs]) -> Compiled:
    """Return a function with the values of the steps that it reads, from --outputs."""
    import msgspec

    from agent.worker.start.wanted import wanted_by

    wanted = wanted_by(bundle.job, compiled.instance)
    if wanted is None or not wanted.steps:
        return compiled
    if lacking := [name for name in wanted.steps if earlier[name].note == NOT_GIVEN]:
        example = json.dumps({lacking[0]: {RETURN_KEY: 1}})
        cure = f"add --from-run RUN, or --outputs FILE with JSON such as {example}"
        fail(plain(f"{compiled.instance} reads the values of {listed(lacking)}; {cure}"), USAGE)
    steps = {
        name: {"outputs": one.values} if (one := earlier[name]).results is None else {"results": one.results}
        for name in wanted.steps
    }
    return replace(compiled, files={**compiled.files, RUN_FILE: msgspec.json.encode({"steps": steps})})


def _with_debugger(bundle: Bundle, compiled: Compiled) -> Compiled:
    from agent.jobspec.python_calls import Kind, step_kind

    if step_kind(compiled.environment).kind is Kind.OTHER:
        what = "a Python function or a DAG task"
        fail(f"--debug requires {what}, but {compiled.instance} of {bundle.job.name} is neither", USAGE)
    return replace(compiled, environment={**compiled.environment, DEBUGGER: "pdb"})


def _numbered(bundle: Bundle, name: str | None, item: str | None) -> tuple[str | None, int | None]:
    """Return the step and the number of an item with a name such as `fetch.1`, and any other name as it is."""
    from agent.jobspec.instances import has_items, tasks_of

    tasks = tasks_of(bundle.job)
    found = re.fullmatch(r"(.+)\.([0-9]{1,9})", name or "")
    if found is None or name in tasks or found[1] not in tasks or not has_items(bundle.job, found[1]):
        return name, None
    if item is not None:
        fail(f"{name} already names an item; use it without --item, or use --instance {found[1]}", USAGE)
    return found[1], int(found[2])


def _item(
    folder: Folder,
    job: FolderJob,
    bundle: Bundle,
    instance: str,
    text: str | int | None,
    at: datetime,
    outputs: Mapping[str, TaskOutputs] | None,
) -> tuple[str, str | None]:
    """Return the name under which an instance runs, and its value of `for_each` as JSON if it has one.

    text: the value of an item, or its number.
    """
    from agent.jobspec.instances import has_items
    from agent.jobspec.render.for_each import items_of
    from agent.project.job_bundles import placed_problems

    if not has_items(bundle.job, instance):
        if text is not None:
            fail(f"--item requires `for_each`, which {instance} does not use", USAGE)
        return instance, None

    def values() -> tuple[str, ...] | None:
        with placed_problems(job):
            return items_of(bundle, instance, scheduled_at=at, started_at=at, outputs=outputs)

    items = checked(folder, values)
    if items is None:
        if not isinstance(text, str):
            cure = f"choose one with --instance {instance} --item VALUE, or add --from-run RUN"
            fail(f"the `for_each` values come from an earlier instance; {cure}", USAGE)
        return f"{instance}.0", json.dumps(_parsed(text))
    if isinstance(text, int):
        if text >= len(items):
            fail(f"item {instance}.{text} does not exist: numbering starts at 0, and this run has {len(items)}", USAGE)
        return f"{instance}.{text}", items[text]
    known = [json.loads(item) for item in items]
    wanted = known if text is None else [value for value in known if value in (text, _parsed(text))][:1]
    if len(wanted) != 1:
        shown = listed([value if isinstance(value, str) else item for value, item in zip(known, items, strict=True)])
        fail(plain(f"--item must be one of the task's `for_each` values: {shown or 'this run has none'}"), USAGE)
    number = known.index(wanted[0])
    return f"{instance}.{number}", items[number]


def _parsed(text: str) -> object:
    """Return the value of a text that is JSON, and any other text as it is."""
    import msgspec

    with suppress(ValueError, RecursionError):
        return msgspec.json.decode(text)
    return text


def _render(
    folder: Folder,
    job: FolderJob,
    bundle: Bundle,
    instance: str,
    at: datetime,
    environment: Environment | None,
    outputs: Mapping[str, TaskOutputs],
    item: str | None,
    job_dir: str,
) -> Compiled:
    """Render an instance with the environment's secrets, as an agent does with its own. Raises SpecError."""

    from agent.jobspec.bundle import spec_of, with_upper_case
    from agent.jobspec.errors import SpecError
    from agent.jobspec.guarded_secrets import guarded
    from agent.jobspec.render.compile import compile_instance, with_secrets_apart
    from agent.jobspec.template_lookups import Masked
    from agent.plugins import requirements_programs, with_shipped
    from agent.project.job_bundles import placed_problems

    named = environment.secrets if environment is not None else {}
    values = {name: one if isinstance(one, str) else os.environ.get(one.name) for name, one in named.items()}
    secrets = with_upper_case({name: value for name, value in values.items() if value is not None})
    render = partial(
        compile_instance,
        bundle,
        instance,
        scheduled_at=at,
        started_at=at,
        assets=job.file.assets,
        outputs=outputs,
        job_dir=job_dir,
    )
    try:
        with placed_problems(job):
            masked = render(secrets=Masked(frozenset(secrets)), item=item)
            compiled = with_secrets_apart(render(secrets=secrets, item=item), masked)
    except SpecError as error:
        raise SpecError([_advised(problem, environment) for problem in error.problems]) from error
    spec = spec_of(bundle.job, instance)
    plugin = with_shipped(folder.plugins).get(spec.name, bundle.plugins[spec.name])  # a bundle has no texts of programs
    programs = {path: (plugin.sources or {})[digest].encode() for path, digest in (plugin.programs or {}).items()}
    programs = requirements_programs() if spec.requirements else programs
    return replace(compiled, programs=programs, secret_values=guarded(secrets, compiled.environment))


def _advised(problem: Problem, environment: Environment | None) -> Problem:
    """Return a problem with the advice for this command: its secrets are not those of a cluster."""
    from agent.jobspec.bundle import with_upper_case
    from agent.jobspec.errors import Code

    if problem.code is not Code.NO_SECRET:
        return problem
    secret = with_upper_case(environment.secrets).get(problem.name) if environment is not None else None
    if environment is None:
        advice = "add it to an environment's `secrets` in environments.yaml, and select that with --environment"
    elif secret is None or isinstance(secret, str):
        advice = f"add it to {environment.name}.secrets in environments.yaml"
    else:
        advice = f"set the {secret.name} environment variable, which supplies its value"
    return replace(problem, message=f"secret {problem.name} is not set; {advice}")
