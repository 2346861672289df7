"""Shared parts of the commands: the options --host and -o, the client, the project folder, exit codes."""

from __future__ import annotations

import functools
import getpass
import os
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, NoReturn, TypeVar, cast

import click

from agent.cli.lazy import ENVIRONMENT, IMAGE, SHARED, shared_options
from agent.cli.terminal import formatting
from agent.cli.terminal.hints import hinted
from agent.cli.terminal.suggestions import REPEATED
from agent.client.errors import Refused, Unreachable
from agent.jobspec.project_files import is_inline

if TYPE_CHECKING:
    from agent.cli import api
    from agent.cli.connection.target import Target
    from agent.jobspec.errors import Problem
    from agent.jobspec.files.project import ProjectConfig
    from agent.project.environments import Environment
    from agent.project.folder import Folder

OK, RUN_FAILED, USAGE, UNREACHABLE, REFUSED, CHANGES = range(6)
WENT_WELL: Final = frozenset({"success", "skipped"})  # final states of a run with the exit code OK
LISTED_MAX: Final = 10  # names shown of a long list
FOLDER: Final = "prime.folder"  # key in the context that all commands share
START: Final = "prime.start"
AWAITS_RENAME: Final = "prime.awaits_rename"  # `prime dev` holds a job back, so an apply is the wrong advice
TARGET: Final = "prime.target"
UNAUTHORIZED: Final = 401
F = TypeVar("F", bound=Callable[..., Any])


def format_option[F: Callable[..., Any]](command: F) -> F:
    """Add `-o table|wide|json|yaml`."""
    return _format_option(("table", "wide", "json", "yaml"), "wide: all columns and exact times.")(command)


def plan_format_option[F: Callable[..., Any]](command: F) -> F:
    """Add `-o` as `format_option` does, with `markdown`."""
    text = "wide: exact times; markdown: for a pull request."
    return _format_option(("table", "wide", "markdown", "json", "yaml"), text)(command)


def list_format_option[F: Callable[..., Any]](command: F) -> F:
    """Add `-o` as `format_option` does, with `name`."""
    text = "wide: all columns and exact times; name: only the first column."
    return _format_option(("table", "wide", "name", "json", "yaml"), text)(command)


def _format_option(forms: Sequence[str], text: str) -> Callable[[F], F]:
    def keep(context: click.Context, _option: click.Parameter, form: str) -> None:
        """Keep the form for `formatting`. The command does not get it."""
        context.meta[formatting.FORM] = form

    return click.option(
        "-o",
        "--output",
        "form",
        type=click.Choice(forms),
        default="table",
        callback=keep,
        expose_value=False,
        help=f"Output format. {text}",
    )


def limit_option(*aliases: str, default: int, maximum: int | None = None) -> Callable[[F], F]:
    """Return the `--limit` option of a list command."""
    text = "Maximum number of results."
    allowed = click.IntRange(1, maximum)
    return click.option(*aliases, "--limit", default=default, show_default=True, type=allowed, help=text)


def reason_option[F: Callable[..., Any]](command: F) -> F:
    """Add `--reason TEXT`."""
    return click.option("--reason", default="", help="Reason, for the audit log.", metavar="TEXT")(command)


def with_reason[T](body: T, reason: str) -> T:
    """Return the body of a request with the reason, if one is given."""
    return cast("T", {**cast("Any", body), "reason": reason}) if reason else body


def online[F: Callable[..., Any]](command: F) -> F:
    """Mark a command that needs an agent. It gets a `client`, and client errors become exit codes 3 and 4."""

    @functools.wraps(command)
    def wrapped(*args: Any, **kwargs: Any) -> Any:
        click.get_current_context().meta[START] = kwargs.get("where")
        with client_errors():
            return command(*args, client=make_client(), **kwargs)

    return agent_options(cast("F", wrapped))


def agent_options[F: Callable[..., Any]](command: F) -> F:
    """Add the options that select an agent."""
    command.__dict__.setdefault("__click_params__", []).extend(reversed(shared_options()))
    return command


@contextmanager
def client_errors() -> Iterator[None]:
    """Exit with code 3 or 4 after an error of a client."""
    try:
        yield
    except Unreachable as error:
        fail(str(error), UNREACHABLE)
    except Refused as error:
        refused(error)


def refused(error: Refused) -> None:
    """Print why an agent refused a request, with the place of each problem, and exit with code 4."""
    if not error.problems:
        fail(f"{error.detail} ({error.code}){_token_advice(error)}{_apply_advice(error)}", REFUSED, hint=error.hint)
    show_problems(error.problems, folder_here())
    errors = sum(problem["severity"] == "error" for problem in placed(error.problems, folder_here()))
    fail(f"the agent rejected the request: {count(errors, 'error')} ({error.code})", REFUSED)


def count(number: int, noun: str) -> str:
    """Return `1 job`, `2 jobs`."""
    return f"{number} {noun}" if number == 1 else f"{number} {noun}s"


def listed(names: Sequence[str]) -> str:
    """Return `a, b, c`, or the first names of a long list."""
    return ", ".join(names[:LISTED_MAX]) + (", ..." if len(names) > LISTED_MAX else "")


def without(document: Mapping[str, object], *keys: str) -> dict[str, object]:
    """Return a JSON object without some keys."""
    return {key: value for key, value in document.items() if key not in keys}


def fail(message: str, code: int, *, hint: str = "") -> NoReturn:
    """Print an error message and exit with `code`. `hint` says what to do."""
    formatting.note(f"{formatting.coloured('error', 'red', sys.stderr)}: {hinted(message, hint)}")
    raise SystemExit(code)


@contextmanager
def exit_on(*errors: type[Exception], code: int = USAGE) -> Iterator[None]:
    """Print the message of any of these errors, and exit with `code`."""
    try:
        yield
    except errors as error:
        fail(str(error), code)


def make_client() -> api.Client:
    """Return a client for the agents that the command line, the environment, the context or the folder names."""
    from agent.cli.connection import target

    folder = folder_here() if environment_name() else None
    environment = environment_of(folder)
    if environment is not None and environment.host:
        client = _client(lambda options: target.of_environment(options, environment.name, environment.host))
    else:
        client = _client(lambda options: target.find(options, _host_of_folder))
    meta = click.get_current_context().meta
    if folder is not None and environment is not None:
        meta[REPEATED] = _repeated(folder)
        if not environment.host:
            _check_environment(client, folder, environment.name)
    elif context := meta.get(SHARED["--context"]):
        meta[REPEATED] = {"--context": context}
    return client


def _repeated(folder: Folder) -> dict[str, str]:
    """Return the options with which a command in the current folder reaches the same agents."""
    meta = click.get_current_context().meta
    options = {flag: meta[key] for flag, key in SHARED.items() if meta.get(key)}
    target: Target = meta[TARGET]
    if "--host" in options:
        options["--host"] = ",".join(target.hosts)  # without a password
    if not Path.cwd().is_relative_to(folder.root.resolve()):  # the environment is unknown here
        del options["--environment"]
        options |= {"--context": target.context} if target.context else {"--host": ",".join(target.hosts)}
    return options


def _check_environment(client: api.Client, folder: Folder, name: str) -> None:
    """Exit if an environment without a host has led to the cluster of another. Commands that use its values do more."""
    context = click.get_current_context()
    if folder.project is None or context.resilient_parsing or _uses_values(context.command):
        return
    with suppress(Refused):  # not applied yet, or the caller may not read it
        theirs = client.get(("projects", folder.project.name))["environment"]
        text = f"environment {name} sets no host, and project {folder.project.name} at {client.hosts[0]} uses"
        if theirs and theirs != name:
            fail(f"{text} environment {theirs}; choose the right cluster with --context", REFUSED)
        if not theirs:
            formatting.note(f"note: {text} no environment")


def _uses_values(command: click.Command) -> bool:
    return any(option.name == "environment" and option.envvar for option in command.params)


def client_of(text: str) -> api.Client:
    """Return a client for the hosts that a file of the project names, separated by commas."""
    from agent.cli.connection import target

    return _client(lambda options: target.of_project(options, text))


def _client(find: Callable[[Mapping[str, str]], Target]) -> api.Client:
    """Return a client for the agents that `find` returns for the command's options. Exits with code 2 on errors."""
    from agent.cli.connection.known_agents import KnownAgents
    from agent.client.client import Client
    from agent.errors import ConfigError
    from agent.util.proxies import from_environment

    options = click.get_current_context().meta
    with exit_on(ConfigError):
        target = find(options)
    options[TARGET] = target
    if target.ca:
        _check_authorities(target.ca)
    proxies = {} if target.local else from_environment(os.environ)
    client = Client(
        list(target.hosts),
        user_name(),
        token=target.token,
        notify=lambda note: formatting.note(f"note: {note}"),
        ca=target.ca,
        known=KnownAgents(target.token, target.ca, proxies),
        proxies=proxies,
    )
    return cast("api.Client", client)


def _check_authorities(ca_file: str) -> None:
    """Exit with code 2 if the file has no CA certificates."""
    import ssl

    try:
        ssl.create_default_context(cafile=ca_file)
    except OSError as error:
        fail(f"--ca {ca_file}: expected certificates in PEM format: {error.strerror or error}", USAGE)


def _token_advice(error: Refused) -> str:
    """Return advice for a missing, wrong or insufficient token, "" for other errors."""
    if error.code == "http_error":  # from a proxy
        return ""
    context = click.get_current_context()
    target: Target | None = context.meta.get(TARGET)
    if error.status == UNAUTHORIZED and target is not None and target.withheld:
        return ". No token was sent, because that address comes only from a project file; use `prime context add`"
    of_secrets = context.parent is not None and context.parent.command.name == "secret"
    if error.code == "not_allowed" and of_secrets and context.params.get("namespace") == "":
        return ". For a namespace secret, add --namespace NAME"
    if error.status == UNAUTHORIZED or error.code == "not_allowed":
        return ". The token is read from PRIME_TOKEN, PRIME_TOKEN_FILE or the context (`prime context list`)"
    return ""


def _apply_advice(error: Refused) -> str:
    """Return advice if the current project folder has the project or job that the agent does not know."""
    folder = folder_here() if error.code in ("unknown_project", "unknown_job") else None
    if folder is None or folder.project is None or click.get_current_context().meta.get(AWAITS_RENAME):
        return ""
    project = folder.project.name
    if error.project != project:
        return ""
    if error.code == "unknown_job":
        from agent.project.folder import load_folder
        from agent.project.job_search import has_job

        params = click.get_current_context().params
        if params.get("partitions"):
            return ". Pass only the key to --partition; see `prime partition list`, or use `prime partition add`"
        name = params.get("name") or ""
        if not has_job(load_folder(folder.root), str(name)):
            return ""
    if _has_only_namespaces(project):  # the job of another team gives the same error
        return ". It exists locally, but is not applied or you lack access to its namespace (`prime access show`)"
    return ". It exists locally; deploy it with `prime job apply`"


def _has_only_namespaces(project: str) -> bool:
    """Return whether the caller's grants are for single namespaces of a project. False if no agent reports them."""
    from agent.cli.connection.own_namespaces import own_namespaces

    try:
        return own_namespaces(make_client(), project) is not None
    except Refused, Unreachable:
        return False


def _valid_project_here() -> ProjectConfig | None:
    """Return the current project file without importing the code that reads jobs. None: ask `folder_here` instead."""
    from agent.jobspec.errors import has_errors
    from agent.project.layout import find_folder, project_files

    meta = click.get_current_context().meta
    if FOLDER in meta or (root := find_folder(meta.get(START) or Path.cwd())) is None:
        return None
    from agent.jobspec.files.project import parse_project
    from agent.project.disk import Reader

    if len(names := project_files(root)) != 1:
        return None
    reader = Reader(root)
    project, problems = parse_project(reader.read(root / names[0]), names[0])
    return None if reader.problems or has_errors(problems) else project


def _host_of_folder() -> str:
    if (project := _valid_project_here()) is not None:
        return project.host
    folder = folder_here()
    return folder.project.host if folder is not None and folder.project is not None else ""


def folder_here() -> Folder | None:
    """Return the project that contains the command's PATH or the current folder, else None. It is read only once."""
    context = click.get_current_context()
    if FOLDER not in context.meta:
        from agent.project.folder import load_project
        from agent.project.layout import find_folder

        root = find_folder(context.meta.get(START) or Path.cwd())
        context.meta[FOLDER] = load_project(root) if root is not None else None
    folder: Folder | None = context.meta[FOLDER]
    return folder


def job_of(text: str) -> tuple[str, str]:
    """Return the project and the name of `JOB` or `PROJECT/JOB`. Default: the current folder's project, else ""."""
    project, _slash, name = text.rpartition("/")
    if not project and (folder := folder_here()) is not None and folder.project is not None:
        project = folder.project.name
    return project, name


def _use_python(context: click.Context, _option: click.Parameter, python: str | None) -> None:
    if python is not None:
        from agent.project.children import INTERPRETER

        os.environ[INTERPRETER] = python
        context.call_on_close(lambda: os.environ.pop(INTERPRETER, None))


python_option = click.option(
    "--python",
    metavar="PATH",
    expose_value=False,
    callback=_use_python,
    help="Interpreter that imports the jobs files and DAG files. Default: one with the packages that they declare.",
)


def user_name() -> str:
    """Return the user's login name, or the user id if there is none."""
    try:
        return getpass.getuser()
    except KeyError, OSError:
        return str(os.getuid())


def open_folder(start: str | Path = ".") -> Folder:
    """Return the project folder that contains `start`, in the command's environment. Exits with code 2 on errors."""
    from agent.project.folder import load_folder

    folder = load_folder(Path(start))
    if not folder.is_project:
        fail(no_project(start), USAGE)
    return in_environment(checked(folder))


def environment_name() -> str:
    """Return the name of the command's environment, "" if it has none."""
    return str(click.get_current_context().meta.get(ENVIRONMENT) or "")


def environment_of(folder: Folder | None) -> Environment | None:
    """Return the command's environment, None if it has none. Exits with code 2 if the folder does not define it."""
    name = environment_name()
    if not name:
        return None
    if folder is None or not folder.is_project:
        fail(f"environment {name!r} requires a project, but {no_project(folder.root if folder else '.')}", USAGE)
    from agent.jobspec.errors import has_errors
    from agent.project.environments import read_environments
    from agent.project.layout import ENVIRONMENTS_FILE

    environments, problems = read_environments(folder)
    if has_errors(problems):
        show_problems(problems, folder)
        fail(f"{ENVIRONMENTS_FILE} has errors", USAGE)
    if name not in environments:
        fail(no_environment(name, environments), USAGE)
    return environments[name]


def no_environment(name: str, environments: Mapping[str, Environment]) -> str:
    """Return the message about a name that environments.yaml does not have."""
    from agent.jobspec.yaml_document import nearest
    from agent.project.layout import ENVIRONMENTS_FILE

    hint = nearest(name, environments) if environments else "; define it in that file, beside the project file"
    return f"{ENVIRONMENTS_FILE} has no environment {name!r}{hint}"


def in_environment(folder: Folder) -> Folder:
    """Return a folder with the variables of the command's environment and --image. Exits as `environment_of` does."""
    environment = environment_of(folder)
    if environment is not None and folder.project is not None:
        from agent.project.environments import enter

        enter(folder, environment)
    if (image := click.get_current_context().meta.get(IMAGE)) and folder.project is not None:
        from dataclasses import replace

        from agent.jobspec.render.launch import TASK_IMAGE

        folder.project = replace(folder.project, variables={**folder.project.variables, TASK_IMAGE: image})
    return folder


def no_project(start: str | Path) -> str:
    """Return the message for a path outside any project."""
    from agent.project.layout import why_not_in_project

    place = Path(start).resolve()
    return f"{place} is not in a project: {why_not_in_project(place)}"


def checked(folder: Folder) -> Folder:
    """Return the folder. Exits with code 2 if the files read so far have errors."""
    from agent.jobspec.errors import has_errors

    if has_errors(folder.problems):
        from agent.project.checks.offline_checks import folder_problems

        show_problems(folder_problems(folder), folder)
        fail("the project folder has errors", USAGE)
    assert folder.project is not None
    return folder


def project_name(name: str | None) -> str:
    """Return the named project, or the project of the current folder."""
    if name:
        return name
    if (project := _valid_project_here()) is not None:
        return project.name
    folder = folder_here()
    if folder is None:
        fail(f"{no_project('.')}, change to a project folder, or pass --project", USAGE)
    return checked(folder).valid_project.name


def project_option[F: Callable[..., Any]](command: F) -> F:
    """Add `--project`, which is needed outside a project folder."""
    return click.option("-p", "--project", help="Project. Default: from the project file.")(command)


def problem_view(problem: Problem) -> api.ProblemView:
    """Return a problem in its JSON form."""
    view: dict[str, object] = {
        "file": problem.file,
        "line": problem.line,
        "column": problem.column,
        "key": problem.key,
        "message": problem.message,
        "severity": str(problem.severity),
        "code": str(problem.code),
        "name": problem.name,
        "hint": problem.hint,
    }
    if problem.check:
        view["check"] = str(problem.check)
    return cast("api.ProblemView", view)  # the generated type requires `check`, which agents also omit


def show_problems(problems: Iterable[Problem | api.ProblemView], folder: Folder | None) -> None:
    """Print problems to stderr, with file names relative to the current folder."""
    formatting.problems(placed(problems, folder))


def placed(problems: Iterable[Problem | api.ProblemView], folder: Folder | None) -> list[api.ProblemView]:
    """Return problems in their JSON form, with file names relative to the current folder. A keyword gets one error."""
    found: dict[object, api.ProblemView] = {}
    for number, problem in enumerate(problems):
        view = problem if isinstance(problem, dict) else problem_view(problem)
        shown = _placed(view, folder) if folder and view["file"] else view
        place = shown["file"], shown["line"], shown["column"], shown["message"]
        if is_inline(view["file"]):
            found.setdefault((shown["key"], shown["message"]), shown)
        elif shown["column"] > 1 or (folder and folder.keyword_for(view["file"], view["key"])):
            found.setdefault(place, shown)
        else:  # its place is not that of a value
            found.setdefault(number, shown)
    return list(found.values())


def _placed(problem: api.ProblemView, folder: Folder) -> api.ProblemView:
    """Return a problem as `placed` does. That of a job in a jobs file is at the line that defines the job."""
    found: api.ProblemView = {**problem, "file": folder.shown(problem["file"])}
    if (origin := folder.origin(problem["file"], problem["key"], problem["line"])) is not None:
        position, key = origin
        return {**found, "line": position.line, "column": position.column, "key": key}
    if (line := folder.defining_line(problem["file"])) is None:
        return found
    keyword = folder.keyword_for(problem["file"], problem["key"]) if problem["severity"] == "error" else ""
    hint = f"; check the keyword {keyword}=" if keyword else ""
    message = f"{problem['message']}{hint} (in the job {problem['file'].rpartition('#')[2]})"
    return {**found, "line": line, "column": 1, "message": message}


def show_applied(response: Mapping[str, Any], folder: Folder | None = None) -> None:
    """Print the warnings and notes of any response to stderr."""
    show_problems(response.get("warnings", ()), folder)
    is_for_reader = sys.stdout.isatty() and sys.stderr.isatty() and not formatting.wants_document()
    grouped = response.get("grouped_notes") if is_for_reader else None
    for text in grouped or response.get("notes", ()):
        formatting.note(text if text.startswith("warning: ") else f"note: {text}")
