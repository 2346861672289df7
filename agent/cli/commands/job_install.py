"""`prime job install`: the environments of a project's tasks in one folder, for an image (docs/reference/python.md).

The programs of each plugin install them, as for `prime job exec JOB -- COMMAND`. So each environment gets the name
under which an attempt looks for it.
"""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Final

import click

from agent.cli.commands.local_job import checked
from agent.cli.common import RUN_FAILED, USAGE, count, fail, open_folder, show_problems
from agent.cli.lazy import Command
from agent.cli.project.environment import environment_option
from agent.cli.terminal import formatting
from prime._contract import CACHE, CACHE_BYTES, WRONG_CONFIG

if TYPE_CHECKING:
    from agent.jobspec.bundle import Bundle
    from agent.jobspec.render.compile import Compiled
    from agent.project.folder import Folder, FolderJob

_SCHEMES: Final = ("postgresql", "duckdb", "sqlite", "other")  # one for each set of drivers of the task `sql`


@click.command(cls=Command)
@click.argument("target", type=click.Path(file_okay=False, path_type=Path), metavar="FOLDER")
@environment_option
def install(target: Path) -> None:
    """Install all Python, SQL, dbt and Airflow task packages into a new FOLDER, during an image build.

    Tasks find them there if the image sets PRIME_BUILT to FOLDER. `prime init --image` writes such a Dockerfile.
    """
    from agent.jobspec.errors import has_errors
    from agent.project.checks.implied_keys import with_implied_keys
    from agent.project.checks.offline_checks import folder_problems
    from agent.project.job_bundles import bundle_of

    if target.exists() and any(target.iterdir()):
        fail(f"{target} is not empty; choose a new folder", USAGE)
    folder = open_folder()
    jobs = [with_implied_keys(folder, job) for job in folder.jobs()]
    problems = [*folder_problems(folder), *folder.dag_problems()]
    problems += (problem for job in jobs for problem in job.file.parsed.problems)
    if has_errors(problems):
        show_problems(problems, folder)
        fail("nothing was installed, because the project has errors", RUN_FAILED)
    target = target.resolve()
    try:
        target.mkdir(parents=True, exist_ok=True)
    except OSError as error:
        fail(f"cannot create {target}: {error.strerror}", USAGE)
    seen: set[str] = set()
    for job in jobs:
        spec = job.file.parsed.job
        assert spec is not None
        if _has_packages(folder, job):
            bundle = checked(folder, lambda: bundle_of(folder, job, spec))  # noqa: B023  it is called at once
            _install_job(folder, job, bundle, target, seen)
    click.echo(f"installed {count(_finish(target), 'environment')} into {target}")


def _has_packages(folder: Folder, job: FolderJob) -> bool:
    """Return whether a job uses a shipped plugin, and otherwise only plugins that the folder knows."""
    from agent.jobspec.files.plugin import BUILTIN
    from agent.jobspec.instances import plugins_named
    from agent.plugins import shipped

    assert job.file.parsed.job is not None
    names = set(plugins_named(job.file.parsed.job).values())
    if names.isdisjoint(shipped()):
        return False
    if unknown := names - {*BUILTIN, *shipped(), *folder.plugins}:
        formatting.note(f"warning: skipped {job.file.path} because plugin {min(unknown)} is not in the project")
    return not unknown


def _install_job(folder: Folder, job: FolderJob, bundle: Bundle, target: Path, seen: set[str]) -> None:
    """Install the environments of a job. seen: describes the instances so far, so that their like is skipped."""
    from agent.cli.project.foreground import Execution, execute
    from agent.jobspec.bundle import plan, spec_of
    from agent.jobspec.environment import written_config
    from agent.jobspec.python_calls import Kind, step_kind
    from agent.jobspec.render.launch import uses_built_packages
    from agent.project.job_bundles import TRIAL_AT, packed_files

    archives = {entry: one.data for entry, one in checked(folder, lambda: packed_files(folder, job)).items()}
    files = hash(tuple(archives.items()))
    for name in (planned.name for planned in checked(folder, lambda: plan(bundle))):
        spec = spec_of(bundle.job, name)
        step = step_kind(spec.config)
        is_added = step.of_dag and step.kind is not Kind.DAG_TASK  # it has the packages of the tasks, or none
        if not uses_built_packages(bundle.plugins[spec.name]) or is_added:
            continue
        config = {key: value for key, value in written_config(bundle.job, spec).items() if not key.startswith("PRIME_")}
        likeness = repr((spec.name, config, files, job.namespace if step.of_dag else job.file.path))
        if likeness in seen:
            continue
        seen.add(likeness)
        for compiled in _starts(folder, job, bundle, name, target):
            execution = Execution(
                bundle=bundle,
                compiled=compiled,
                instance=name,
                scheduled_at=TRIAL_AT,
                archives=archives,
                in_container=False,
                command=("python", "-c", ""),
            )
            code, _outputs = execute(execution)
            if code == WRONG_CONFIG:  # such as a FILE that only a run knows
                formatting.note(f"warning: skipped {bundle.job.name}/{name} because of the error above")
            elif code:
                fail(f"cannot install the packages for {bundle.job.name}/{name}; see the error above", RUN_FAILED)


def _starts(folder: Folder, job: FolderJob, bundle: Bundle, name: str, target: Path) -> Iterator[Compiled]:
    """Yield an instance as it starts in the image, once for each set of packages that it may need.

    Config values with secrets are left out, so that this command's own variables of those names apply.
    """
    from agent.jobspec.bundle import spec_of
    from agent.jobspec.render.compile import render_instance
    from agent.jobspec.template_lookups import Masked
    from agent.plugins import with_shipped
    from agent.project.children import own_variables
    from agent.project.job_bundles import TRIAL_AT

    render = partial(render_instance, bundle, name, scheduled_at=TRIAL_AT, started_at=TRIAL_AT, secrets=Masked())
    made = checked(folder, lambda: render(assets=job.file.assets)).compiled
    tools = {CACHE: str(target), CACHE_BYTES: "", "PRIME_PYTHON": ""}  # python3 is that of the PATH
    variables = own_variables() | made.environment | tools
    if variables.get("INSTALL", "").strip().lower() == "false":
        return
    plugin = with_shipped(folder.plugins)[spec_of(bundle.job, name).name]
    programs = {path: (plugin.sources or {})[digest].encode() for path, digest in (plugin.programs or {}).items()}
    scheme, has_scheme, _rest = (variables | made.secrets).get("URL", "").strip().partition("://")
    urls = [{"URL": f"{one}:///:memory:"} for one in ((scheme,) if has_scheme else _SCHEMES)]
    url_configs = urls if plugin.origin == "sql" else [{}]
    for url in url_configs:
        yield replace(made, environment=variables | url, secrets={}, programs=programs)


def _finish(target: Path) -> int:
    """Compile the environments, which tasks cannot write, and remove uv's downloads. Return their number."""
    import subprocess

    shutil.rmtree(target / "downloads", ignore_errors=True)
    environments = [ready.parent for ready in target.glob("environments/*/ready")]
    for one in environments:  # packages can have files that are no valid Python, so the exit code means nothing
        subprocess.run((one / "bin/python", "-m", "compileall", "-qq", "-j0", one / "lib"), check=False)
    return len(environments)
