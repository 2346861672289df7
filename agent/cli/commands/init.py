"""`prime init`: a new project folder, with a first job, its tests and a CI file; or more jobs in one."""

from __future__ import annotations

import os
import posixpath
import re
import shlex
import shutil
from collections.abc import Iterable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Final

import click

from agent.cli.commands.schema import EDITOR_SETTINGS, editor_files, first_line, note_editor_settings
from agent.cli.common import USAGE, fail, open_folder, user_name
from agent.cli.lazy import Command
from agent.cli.project.captures import capture_option, first_steps, open_capture
from agent.cli.project.init_assistants import assistant_files
from agent.cli.project.init_ci import CI, ENVIRONMENTS, ci_file
from agent.cli.project.init_image import DOCKERFILE, image_files
from agent.cli.project.init_jobs import JOBS, job_files, job_name, pytest_files
from agent.cli.project.init_source import Source, of_wheel, running_source
from agent.cli.terminal import formatting
from agent.cli.terminal.streams import plain
from agent.jobspec.project_files import OPTIMUS_FILE, PRIME_FILE

HELLO: Final = """\
jobs:
  hello:
    cron: "0 2 * * *"                 # every night at 2, in UTC unless you set `timezone`
    # files: [hello.py]               # the scripts and data that it needs from this folder
    # requirements: requirements.txt  # their Python packages
    run: |
      echo "hello from $PRIME_JOB"
      echo '{"rows": 42}' > "$JOB_DIR/out/outputs.json"
"""
TEST_FILE: Final = "hello.test.yaml"
TEST: Final = """\
version: 1
job: hello
at: 2026-01-05T02:00:00Z              # the time that the runs stand for

tests:
  - name: it runs every night
    scope: none                       # compiled, not run
    expect:
      ticks: [2026-01-05T02:00:00Z, 2026-01-06T02:00:00Z]

  - name: it greets and counts rows
    given: {/shell: real}             # without this, the task would succeed without doing anything
    expect:
      state: success
      /shell: {output: {has: hello}, outputs: {rows: 42}}
"""
MINIMAL_JOBS: Final = '''\
from pathlib import Path

import prime


@prime.job(owner="{owner}", artifacts=["greeting.txt"])
def hello(name: str | None = None):
    """Greet someone, and keep the greeting as a file."""
    greeting = f"Hello, {{name or 'world'}}!"
    print(greeting)
    Path("greeting.txt").write_text(f"{{greeting}}\\n", encoding="utf-8")
'''
MINIMAL_IGNORED: Final = ".prime/\n.venv/\n__pycache__/\n"
NOT_MINIMAL: Final = {
    "tasks": "--with",
    **{name: f"--{name}" for name in ("ci", "image", "wheel", "capture", "freeze")},
}
LINK_PACKAGE: Final = 'ln -sf "$(prime init --print-package)" .venv/lib/*/site-packages/'  # it is not on PyPI
_NOT_IN_NAME: Final = re.compile(r"[^a-zA-Z0-9_\-.]+")


@dataclass
class _Start:
    """The first files of a project, and the notes on them.

    Attributes:
        sent: the user's own files and folders that an apply will send.
        unread: the lines of its Airflow whose packages are not known.
        steps: what the user must do before its DAGs can run.
    """

    files: dict[str, str] = field(default_factory=dict)
    notes: list[str] = field(default_factory=list)
    sent: list[str] = field(default_factory=list)
    unread: list[str] = field(default_factory=list)
    steps: list[str] = field(default_factory=list)


def _tasks(_context: click.Context, _option: click.Parameter, texts: tuple[str, ...]) -> list[str]:
    tasks = dict.fromkeys(task.strip() for text in texts for task in text.split(","))
    if wrong := [task for task in tasks if task not in JOBS]:
        raise click.BadParameter(f"expected one or more of {','.join(JOBS)}, got {wrong[0]!r}")
    return list(tasks)


def _wheel(_context: click.Context, _option: click.Parameter, place: str | None) -> Source | None:
    try:
        return None if place is None else of_wheel(place)
    except ValueError as error:
        raise click.BadParameter(str(error)) from None


def _print_package(context: click.Context, _option: click.Parameter, is_set: object) -> None:
    if is_set:
        click.echo(Path(__file__).parents[3] / "prime")
        context.exit()


@click.command(cls=Command)
@click.argument("folder", required=False, default=".", type=click.Path(file_okay=False, path_type=Path))
@click.option(
    "--minimal", is_flag=True, help="Create only the project file, a .gitignore and one on-demand Python job."
)
@click.option(
    "--ci",
    type=click.Choice([*CI, "none"]),
    default="github",
    show_default=True,
    help="CI system to test and deploy with.",
)
@click.option(
    "--with",
    "tasks",
    multiple=True,
    callback=_tasks,
    metavar=",".join(JOBS),
    help="Add a job and test for each task type. Works in existing projects.",
)
@click.option(
    "--image",
    is_flag=True,
    help=f"Add {DOCKERFILE}, so CI builds an image with your tasks' packages. Works in existing projects.",
)
@click.option(
    "--wheel",
    callback=_wheel,
    metavar="FILE|URL",
    help="Wheel that CI installs prime from. Default: this installation's source, such as its Git commit.",
)
@capture_option("DAGs use the captured packages and settings.")
@click.option(
    "--freeze",
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    help="Output of `pip freeze` from your running Airflow. DAGs use these packages.",
)
@click.option(
    "--print-package",
    is_flag=True,
    expose_value=False,
    callback=_print_package,
    help="Print the location of the prime Python package, for editors and unit tests, and exit.",
)
def init(
    folder: Path,
    ci: str,
    tasks: list[str],
    *,
    minimal: bool,
    image: bool,
    wheel: Source | None,
    capture: Path | None,
    freeze: Path | None,
) -> None:
    """Create a project in FOLDER, with a prime.yaml, a first job, its tests, a CI file and editor schemas.

    AGENTS.md teaches AI assistants how to write jobs.

    Existing files are left unchanged. Airflow DAGs become jobs, using the packages and settings from a capture, or
    otherwise from their Dockerfile, compose file or requirements. No example job is added if the folder contains DAGs
    or jobs. Otherwise, a dbt project becomes the first job.

    To choose between compose files, set COMPOSE_FILE as you would for Docker Compose.
    """
    from agent.project.layout import find_folder, project_files

    owner = _NOT_IN_NAME.sub("-", user_name()) or "me"
    if minimal:
        _init_minimal(folder, owner)
        return
    adds = bool(tasks or image) and freeze is None and capture is None  # these options also work in an existing project
    if adds and folder == Path() and (root := find_folder(folder)) is not None:
        folder = Path(os.path.relpath(root))
    if adds and project_files(folder):
        start = _Start()
        name, jobs = _place_for(folder, tasks) if tasks else ("", "")
    else:
        _refuse_existing(folder, (OPTIMUS_FILE, PRIME_FILE))
        name = _project_name(folder)
        jobs = "jobs"
        start = _first_files(folder, name, owner, freeze, capture, more=bool(tasks))
    files = start.files
    for task in tasks:
        own = job_files(task, name, owner)
        files |= {posixpath.normpath(f"{jobs}/{job_name(task)}/{path}"): text for path, text in own.items()}
    if "python" in tasks:
        files |= _missing_pytest_files(folder, name)
    source = wheel or running_source()
    files |= (deploying := _deploying_files(folder, files, ci, source, image=image))
    _refuse_existing(folder, files)
    _create(folder, {file: first_line(file) + text for file, text in files.items()})
    if (folder / EDITOR_SETTINGS).exists():
        note_editor_settings(folder)
    _create(folder, {file: text for file, text in editor_files(folder).items() if not os.path.lexists(folder / file)})
    if deploying:
        _add_source(folder, source)
    for note in start.notes:
        formatting.note(f"note: {plain(note)}")
    if "python" in tasks or (PRIME_FILE in files and not start.sent):  # not for dbt or Airflow
        _note_link_command(folder)
    _warn_of_passwords(folder, start.sent)
    _print_steps(folder, start.steps, capture)
    if capture is None:
        _print_next_command(folder, list(files), start.unread)


def _refuse_existing(folder: Path, files: Iterable[str]) -> None:
    if existing := [file for file in files if os.path.lexists(folder / file)]:
        fail(f"{folder / existing[0]} already exists; choose another folder", USAGE)


def _project_text(name: str, settings: str = "") -> str:
    """Return the `project` key of a prime.yaml. settings: the lines of its other keys."""
    return f"project:\n  name: {name}\n{settings}" if settings else f"project: {name}\n"


def _missing_pytest_files(folder: Path, name: str) -> dict[str, str]:
    files = {}
    for file, text in pytest_files(name).items():
        if os.path.lexists(folder / file):
            advice = "to use `uv run pytest`, compare it with a new project's"
            formatting.note(f"{folder / file} was left unchanged; {advice}")
        else:
            files[file] = text
    return files


def _project_name(folder: Path) -> str:
    return _NOT_IN_NAME.sub("-", folder.resolve().name).strip("-_.") or "first"


def _init_minimal(folder: Path, owner: str) -> None:
    """Create the three files of `--minimal`. An existing .gitignore is left unchanged."""
    from agent.project.function_packages import USUAL_FILES

    context = click.get_current_context()
    for name, flag in NOT_MINIMAL.items():
        if context.get_parameter_source(name) is click.core.ParameterSource.COMMANDLINE:
            fail(f"--minimal cannot be combined with {flag}", USAGE, hint="omit one of them")
    files = {PRIME_FILE: _project_text(_project_name(folder)), "jobs/jobs.py": MINIMAL_JOBS.format(owner=owner)}
    _refuse_existing(folder, (OPTIMUS_FILE, *files))
    if os.path.lexists(folder / ".gitignore"):
        formatting.note(f"{folder / '.gitignore'} was left unchanged")
    else:
        files[".gitignore"] = MINIMAL_IGNORED
    _create(folder, files)
    if declared := next((name for name in USUAL_FILES if (folder / name).is_file()), ""):
        remedy = f"add `namespaces: [{{name: main, job: {{requirements: {declared}}}}}]` to {PRIME_FILE}"
        formatting.note(f"note: functions do not get the packages in {declared}; to install them, {remedy}")
    change = "" if folder.resolve() == Path.cwd() else f"cd {shlex.quote(str(folder))} && "
    formatting.note(plain(f"try: {change}prime job run hello --local --param name=Ada"))


def _note_link_command(folder: Path) -> None:
    change = "" if folder.resolve() == Path.cwd() else f"cd {shlex.quote(str(folder))} && "
    create = "" if (folder / ".venv").exists() else "python3 -m venv .venv && "
    formatting.note(plain(f"note: to let editors resolve `import prime`, run: {change}{create}{LINK_PACKAGE}"))


def _warn_of_passwords(folder: Path, sent: list[str]) -> None:
    """Name the lines whose passwords will stop an apply, and the defaults that will not."""
    from agent.jobspec.file_entries import WHOLE_PROJECT
    from agent.project.passwords import PLACES_SHOWN, PROFILES, about_passwords, default_places, find_passwords
    from agent.project.sent_files import Packer
    from agent.util.text import listed

    root = folder.resolve()
    findings = []
    defaults = []
    packer = Packer(root, PRIME_FILE)
    in_listed = set(packer.paths("", (entry for entry in sent if entry != WHOLE_PROJECT)))
    for path in sorted(set(packer.paths("", sent))):
        if path.is_file() and os.access(path, os.R_OK):  # an apply reports a file that cannot be read
            file = path.relative_to(root).as_posix()
            content = path.read_bytes()
            findings += find_passwords(file, content) if path in in_listed or path.name == PROFILES else []
            defaults += default_places(file, content)
    if defaults:
        lines = plain(listed(defaults, PLACES_SHOWN))
        formatting.note(f"warning: viewers can read the default password in {lines}; remove it if it is real")
    if findings:
        reason = about_passwords(findings, PRIME_FILE)
        formatting.note(plain(f"warning: `prime job apply` will fail because {reason}"))


def _print_steps(folder: Path, own: list[str], capture: Path | None) -> None:
    """Print the next steps of a move from Airflow. own: those that only this project needs."""
    is_here = folder.resolve() == Path.cwd()
    steps = [f"next: {step}" for step in own]
    if capture is not None:
        steps += first_steps(str(capture if is_here else capture.absolute()))
    if steps and not is_here:
        steps.insert(0, f"next: enter the project with `cd {shlex.quote(str(folder))}`")
    for step in steps:
        formatting.note(plain(step))


def _print_next_command(folder: Path, created: list[str], unread: list[str]) -> None:
    """Print the last line. If packages are not known, it is a warning with the command that starts again."""
    change = "" if folder.resolve() == Path.cwd() else f"cd {shlex.quote(str(folder))} && "
    if not unread:
        has_own_jobs = PRIME_FILE in created and not any(file.endswith(".test.yaml") for file in created)
        formatting.note(f"try: {change}prime {'job validate' if has_own_jobs else 'test'}")
        return
    from agent.cli.project.init_airflow import with_choice

    command = f"{change}rm {shlex.join(created)} && {with_choice('prime init --freeze freeze.txt')}"
    formatting.note(
        plain(
            f"warning: packages may be missing because prime cannot read {', '.join(unread)}. Save the output of "
            f"`pip freeze` on one of your Airflow workers as freeze.txt, and run: {command}"
        )
    )


def _first_files(
    folder: Path, name: str, owner: str, freeze: Path | None, capture: Path | None, *, more: bool
) -> _Start:
    """Return the files of a new project. more: it gets the jobs of `--with`, and so needs no other example."""
    from agent.cli.project.init_airflow import Moved, move
    from agent.project.airflow.setups.repository import Unreadable
    from agent.project.jobs_files import NAME
    from agent.project.layout import JOB_FILE

    names = {path.name for path in (folder / "jobs").rglob("*")}
    has_jobs = JOB_FILE in names or any(map(NAME.fullmatch, names))
    try:
        moved = move(folder, freeze, open_capture(capture, folder) if capture else None) or Moved()
    except Unreadable as error:
        fail(f"nothing was created: {plain(str(error))}", USAGE)
    project = _project_text(name, moved.project)
    if moved.namespace:
        project += f"namespaces:\n  - name: main\n{moved.namespace}"
    if has_jobs or moved.namespace:
        start = _Start(moved.files, moved.notes, moved.sent, moved.unread, moved.steps)
    else:
        start = _dbt_files(folder, owner)
        if not (start.files or more):
            project += HELLO
            start.files = {TEST_FILE: TEST}
    start.files = {PRIME_FILE: project, "environments.yaml": ENVIRONMENTS, **start.files}
    start.files |= assistant_files(folder)
    return start


def _dbt_files(folder: Path, owner: str) -> _Start:
    """Return the files for the dbt projects in a folder."""
    from agent.cli.project.init_dbt import dbt_jobs
    from agent.project.airflow.setups.repository import Unreadable

    try:
        found = dbt_jobs(folder, owner)
    except (ValueError, Unreadable) as error:
        fail(f"nothing was created: {plain(str(error))}", USAGE)
    return _Start(found.files, found.notes, found.sent)


def _deploying_files(folder: Path, new: dict[str, str], ci: str, source: Source, *, image: bool) -> dict[str, str]:
    """Return the CI file and those of the image. new: the other files to create. source: that of prime."""
    from agent.project.environments import read_environments
    from agent.project.layout import project_files

    has_tests = any(file.endswith(".test.yaml") for file in new) or any((folder / "jobs").rglob("*.test.yaml"))
    if PRIME_FILE in project_files(folder):  # the tests of inline jobs are beside it
        has_tests = has_tests or any(folder.glob("*.test.yaml"))
    if PRIME_FILE in new:
        has_dags = "\nnamespaces:" in new[PRIME_FILE]
        environment = "production"
    elif image:
        found = open_folder(folder)
        has_dags = any(space.airflow for space in found.valid_project.namespaces)
        environment = "production" if "production" in read_environments(found)[0] else ""
        if own := [file for file, _text in CI.values() if os.path.lexists(folder / file)]:
            formatting.note(
                f"{folder / own[0]} was left unchanged; to have CI build the image, delete it and try again"
            )
        ci = ci if environment and not own else "none"
    else:
        return {}
    files = image_files(source, environment, has_dags=has_dags) if image else {}
    missing = {file: text for file, text in files.items() if not os.path.lexists(folder / file)}
    return missing | ci_file(folder, ci, source, has_tests=has_tests, has_image=image)


def _add_source(folder: Path, source: Source) -> None:
    """Copy the wheel of prime into a project, if its source is one."""
    copy = folder / source.requirement
    if source.wheel is not None and not os.path.lexists(copy):
        try:
            copy.parent.mkdir(exist_ok=True)
            shutil.copyfile(source.wheel, copy)
        except OSError as error:
            fail(f"cannot copy {source.wheel} to {copy}: {error.strerror}", USAGE)
        click.echo(f"created {copy}")


def _place_for(root: Path, tasks: list[str]) -> tuple[str, str]:
    """Return the name of an existing project and the folder of its first namespace. Exits if a job would not work."""
    from agent.project.job_search import has_job

    folder = open_folder(root)
    paths = [space.job_path for space in folder.valid_project.namespaces if space.job_path]
    if not paths:
        remedy = "create one and set a namespace's job.path to it"
        fail(f"{folder.shown(folder.project_file)} has no jobs folder; {remedy}", USAGE)
    for task in tasks:
        if has_job(folder, job_name(task)):
            fail(f"the project already has a {job_name(task)} job; remove {task} from --with", USAGE)
        if task in folder.plugins:
            fail(f"the example may not work with the project's own {task} plugin; remove it from --with", USAGE)
    return folder.valid_project.name, paths[0]


def _create(folder: Path, files: dict[str, str]) -> None:
    try:
        for file, text in files.items():
            (folder / file).parent.mkdir(parents=True, exist_ok=True)
            with (folder / file).open("x", encoding="utf-8", newline="\n") as stream:
                stream.write(text)
            click.echo(f"created {folder / file}")
    except OSError as error:
        fail(f"cannot write {error.filename}: {error.strerror}", USAGE)
