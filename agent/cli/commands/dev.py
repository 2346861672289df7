"""`prime dev`: a development cluster on this machine, with the current project."""

from __future__ import annotations

import errno
import os
import signal
import socket
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from functools import partial
from itertools import chain
from pathlib import Path
from typing import TYPE_CHECKING, Final, cast

import click

from agent.cli.commands.agent import run_agent
from agent.cli.common import (
    RUN_FAILED,
    USAGE,
    environment_name,
    environment_of,
    exit_on,
    fail,
    python_option,
    user_name,
)
from agent.cli.project.environment import environment_option
from agent.cli.systems import DATA, PUBLISHED, refuse_windows, suggest_container
from agent.cli.terminal import formatting
from agent.client.errors import ClientError, Refused
from agent.config.election_time import MAX_S, shortest_lease_s
from agent.config.settings import SHORT_LEASE_S, WILDCARDS, AgentConfig, host_port, is_loopback
from agent.errors import ConfigError
from agent.util import logging

if TYPE_CHECKING:
    from agent.cli import api
    from agent.cli.commands.dev_agents import AgentProcess
    from agent.cli.project.dev_apply import Applier
    from agent.config.settings import AgentConfig
    from agent.daemon.components import Components

PORT_DISTANCE: Final = (
    10  # distance between the ports of two agents: each uses one for HTTP, and the next for other agents
)
NOTE_S: Final = 30.0  # between messages about an agent that is not ready
ANSWER_S: Final = 5.0
LOOK_S: Final = 0.2
LOOPBACK: Final = "127.0.0.1"
USUAL_PORT: Final = 9100
PLAIN_LIMITS: Final = (
    "tasks stop with their agent, but a daemon that a task starts can escape. There are no memory limits, other users "
    "or warm starts, and the containers of a lost agent are not stopped"
)

Ready = Callable[[list[str]], None]
"""Is called with the URLs of the agents, once they are ready."""


@click.command()
@click.option(
    "--data-dir",
    type=click.Path(file_okay=False, path_type=Path),
    help="Data directory. Default: .prime in the project.",
)
@click.option("--http", default="127.0.0.1:9100", show_default=True, help="HTTP address of the first agent.")
@click.option("--agents", type=click.IntRange(1, 9), help="Number of agents. Default: 3, or 1 in plain mode.")
@click.option(
    "--log-level", default="warning", show_default=True, type=click.Choice(logging.LEVELS), help="Minimum log level."
)
@click.option("--no-watch", is_flag=True, help="Apply the project once at startup, without watching for changes.")
@environment_option
@python_option
def dev(data_dir: Path | None, http: str, agents: int | None, log_level: str, *, no_watch: bool) -> None:
    """Run a local development cluster with SQLite. Applies the current project and watches for changes.

    Uses the `dev` environment if there is one, but ignores its `host`.

    On a non-loopback address, such as in a container, it creates and prints a token.

    Without Docker, container jobs are rejected, unless the environment sets `executor: process`.

    On macOS it runs in plain mode, where tasks stop with their agent.
    """
    refuse_windows("`prime dev`")
    from agent.config import offered_volumes
    from agent.config.plain_mode import why_plain
    from agent.config.task_environment import for_development, passed, shared_python_cache
    from agent.project.layout import find_folder
    from executors.docker_engine.docker_context import adopt_context
    from executors.local import cloud_identity

    logging.set_up(log_level)
    root = find_folder(Path.cwd()) or Path.cwd()
    data_dir = data_dir or root / ".prime"
    with exit_on(ConfigError):
        host, port = host_port(http, "--http")
        plain = why_plain(os.environ)
        if plain:
            formatting.note(f"plain mode, because {plain}: {PLAIN_LIMITS}")
        agents = agents or ((_existing_count(data_dir) or 1) if plain else 3)
        formatting.note("starting the agent" if agents == 1 else f"starting {agents} agents")
        config = AgentConfig(
            data_dir=data_dir,
            http=http,
            bind="127.0.0.1:0",
            database=f"sqlite:///{(data_dir / 'runs.db').resolve()}",
            lease_ttl_s=shortest_lease_s(MAX_S) if os.environ.get("PRIME_ELECTION_TIME") else SHORT_LEASE_S,
            tests=True,
            development=True,
            task_nice=_task_nice(),
            docker_volumes=offered_volumes.of_environment(os.environ),
            plain=bool(plain),
            bootstrap_token="" if is_loopback(host) else str(data_dir / "bootstrap.token"),
            task_environment=(*for_development(os.environ), cloud_identity.IDENTITY),
            python_cache=shared_python_cache(os.environ),
        )
        config = _with_executor(config, root)
    if agents > 1 and port + PORT_DISTANCE * agents > 65_535:
        fail(f"--http {http}: the agents also need higher ports; choose a lower one", USAGE)
    _refuse_other_count(data_dir, agents)
    _keep_out_of_git(data_dir)
    adopt_context(os.environ)
    for note in cloud_identity.notes(os.environ, passed(config, os.environ)):
        formatting.note(note)
    if config.bootstrap_token:
        _create_token(Path(config.bootstrap_token))
    ready = partial(_greet, config=config, root=root, environment=environment_name(), watch=not no_watch)
    try:
        if agents == 1:
            _run_one(config, ready)
        else:
            _run_many(config, agents, host, port, ready, log_level)
    except Exception, SystemExit:
        if plain:
            words = ["dev", "--http", PUBLISHED, "--data-dir", f"{DATA}/dev", "--agents", str(agents)]
            words += ["--environment", environment_name()] if environment_name() else []
            suggest_container([*words, *["--no-watch"] * no_watch], root, port or USUAL_PORT)
        raise
    finally:
        _forget_context()


def _task_nice() -> int:
    """Return PRIME_TASK_NICE or its default. Several agents read it themselves, but a single one does not."""
    from agent.config.sources import gather

    loaded = gather({"data_dir": "."}, {"PRIME_TASK_NICE": os.environ.get("PRIME_TASK_NICE", "")}, None)
    for error in loaded.errors:
        formatting.note(str(error))
    return loaded.config.task_nice


def _with_executor(config: AgentConfig, root: Path) -> AgentConfig:
    """Return the settings with the `executor` of the environment. Exits if the chosen environment does not exist."""
    from agent.project.environments import DEV, read_environments
    from agent.project.folder import Folder
    from agent.project.layout import project_files
    from agent.testing.private_agent import only_executor

    folder = Folder(root, is_project=bool(project_files(root)))
    environment = environment_of(folder) or read_environments(folder)[0].get(DEV)
    if environment is None or not environment.executor:
        return config
    return replace(config, executors=(environment.executor,), fallback=only_executor(environment.executor))


def _run_one(config: AgentConfig, ready: Ready) -> None:
    def started(daemon: Components) -> None:
        threading.Thread(target=ready, args=([daemon.http],), daemon=True).start()

    run_agent(config, started=started)


def _run_many(config: AgentConfig, count: int, host: str, port: int, ready: Ready, log_level: str) -> None:
    """Run each agent in its own process, so that you can kill one and see the others continue."""
    from agent.cli.commands.dev_agents import start_agent
    from agent.security.cluster_keys import Keys, create, new_key

    key = config.data_dir / "cluster.key"
    if not key.exists():
        create(key, Keys((new_key(),)))
    ports = (
        [(port + PORT_DISTANCE * index, port + PORT_DISTANCE * index + 1) for index in range(count)]
        if port
        else _free_ports(host, count)
    )
    inner = host if is_loopback(host) else LOOPBACK  # only users come from other hosts
    join = ",".join(f"{inner}:{peer}" for _http, peer in ports)
    for stop in (signal.SIGTERM, signal.SIGINT):
        if signal.getsignal(stop) != signal.SIG_IGN:  # as a shell has it for what it starts in the background
            signal.signal(stop, _interrupt_once)
    _refuse_used_ports(host, ports)
    agents = []
    for number, (http_port, peer_port) in enumerate(ports, 1):
        options = [
            *("--data-dir", str(config.data_dir / str(number))),
            *("--http", f"{host}:{http_port}", "--bind", f"{inner}:{peer_port}", "--join", join),
            *("--bootstrap-expect", str(count), "--cluster-key", str(key), "--database", config.database),
            *("--lease-ttl", f"{config.lease_ttl_s}s"),
            *("--config", "", "--tests", "--development", "--log-level", log_level),
            *["--plain"] * config.plain,
            *("--fallback", ",".join(map("=".join, config.fallback))),
            *(("--executors", ",".join(config.executors)) if len(config.executors) == 1 else ()),
            *(("--bootstrap-token", config.bootstrap_token) if config.bootstrap_token else ()),
            *("--task-environment", ",".join(config.task_environment), "--python-cache", config.python_cache),
        ]
        agents.append(start_agent(options, plain=config.plain))
    try:
        urls = [f"http://{LOOPBACK if host in WILDCARDS else host}:{http_port}" for http_port, _peer in ports]
        _wait_until_ready(agents, urls)
        ready(urls)
        _watch(agents, urls)
    except KeyboardInterrupt:
        pass  # the terminal has interrupted the agents as well
    finally:
        for agent in agents:
            agent.terminate()
        signal.signal(signal.SIGINT, signal.default_int_handler)  # a second Ctrl-C ends the wait
        for agent in agents:
            agent.wait()


def _interrupt_once(_number: int, _frame: object) -> None:
    """End the program as Ctrl-C does. A second signal would keep it from ending its agents."""
    for stop in (signal.SIGTERM, signal.SIGINT):
        signal.signal(stop, lambda _number, _frame: None)
    raise KeyboardInterrupt


def _refuse_used_ports(host: str, ports: list[tuple[int, int]]) -> None:
    """Exit if a port is taken. Otherwise `prime dev` would apply this project to the agents that respond there."""
    for port in chain.from_iterable(ports):
        try:
            socket.create_server((host, port)).close()
        except OSError as error:
            if error.errno == errno.EADDRINUSE:  # the agents report all other errors
                fail(
                    f"{host}:{port} is already in use. Is another `prime dev` running? To run a second one, choose "
                    "another port (--http), and in the same project another --data-dir",
                    RUN_FAILED,
                )


def _free_ports(host: str, count: int) -> list[tuple[int, int]]:
    """Return ports that are free now."""
    sockets = [socket.create_server((host, 0)) for _ in range(2 * count)]
    ports = [listener.getsockname()[1] for listener in sockets]
    for listener in sockets:
        listener.close()
    return list(zip(ports[::2], ports[1::2], strict=True))


def _wait_until_ready(agents: list[AgentProcess], urls: list[str]) -> None:
    """Wait until all agents take work, however long that takes. An agent that cannot continue exits by itself."""
    from agent.client.client import Client

    noted_s = time.monotonic()
    waiting = list(urls)
    while waiting:
        if any(agent.poll() is not None for agent in agents):
            fail("an agent exited; see its messages above", RUN_FAILED)
        try:
            Client([waiting[0]], limit_s=ANSWER_S).get("/readyz")
            waiting.pop(0)
        except ClientError as error:
            if time.monotonic() - noted_s >= NOTE_S:
                noted_s = time.monotonic()
                reason = f": {error}" if isinstance(error, Refused) else ""  # of an agent that responds
                formatting.note(f"waiting for the agent at {waiting[0]} to start (Ctrl-C stops all agents){reason}")
            time.sleep(LOOK_S)


def _watch(agents: list[AgentProcess], urls: list[str]) -> None:
    """Report each agent that exits, and return after the last one."""
    running = dict(zip(urls, agents, strict=True))
    while running:
        for url, agent in tuple(running.items()):
            code = agent.poll()
            if code is not None:
                del running[url]
                outcome = f"was killed by signal {-code}" if code < 0 else f"exited with code {code}"
                formatting.note(f"the agent at {url} {outcome}; agents still running: {len(running)}")
        time.sleep(LOOK_S)


def _existing_count(data_dir: Path) -> int:
    """Return the number of agents of a data directory; 0 = it is new."""
    numbers = [int(file.parent.name) for file in data_dir.glob("[1-9]/identity.json")]
    return 1 if (data_dir / "identity.json").exists() else max(numbers, default=0)  # directories may be missing


def _refuse_other_count(data_dir: Path, agents: int) -> None:
    """Exit if the data directory has another number of agents: their database and their jobs belong together."""
    existing = _existing_count(data_dir)
    if existing not in (0, agents):
        fail(
            f"{data_dir} has a {existing}-agent cluster; start it with --agents {existing}, or use another --data-dir",
            USAGE,
        )


def _keep_out_of_git(data_dir: Path) -> None:
    """Create the data directory, ignored by git: it is inside a project, and holds the key of the secrets."""
    try:
        data_dir.mkdir(parents=True, exist_ok=True, mode=0o700)
        (data_dir / ".gitignore").write_text("*\n")
    except OSError as error:
        fail(f"cannot write to {data_dir}: {error.strerror}; choose another directory with --data-dir", USAGE)


def _create_token(file: Path) -> None:
    """Create the bootstrap token, unless an earlier start has."""
    from agent.service.auth.tokens import new_token
    from agent.util.files import write_whole

    write_whole(file, f"{new_token()}\n")


def _token(urls: list[str], config: AgentConfig) -> str:
    """Return the token of this cluster, "" if it needs none. The bootstrap token would end with any admin token."""
    from agent.client.client import Client
    from agent.util.files import write_whole

    if not config.bootstrap_token:
        return ""
    file = config.data_dir / "dev.token"
    if not file.exists():
        client = cast("api.Client", Client(urls, token=Path(config.bootstrap_token).read_text().strip()))
        write_whole(file, client.post(("tokens",), {"name": "dev", "role": "admin"})["token"] + "\n")
    return file.read_text().strip()


def _greet(urls: list[str], config: AgentConfig, root: Path, environment: str, *, watch: bool) -> None:
    """Apply the current project, print what to do next, and begin to apply saved files."""
    from agent.cli.project.dev_apply import Applier
    from agent.cli.project.dev_loop import EditLoop
    from agent.client.client import Client
    from agent.project.layout import project_files

    try:
        client = cast("api.Client", Client(urls, user_name(), token=_token(urls, config)))
        agents = client.get(("cluster",))["agents"]
    except ClientError as error:
        formatting.note(f"nothing was applied: {error}. To start over, choose another --data-dir")
        return
    applier = Applier(client, root, environment)
    loop = EditLoop(applier, config.data_dir, listens=watch)
    context = _add_context(urls, client.token)
    applier.option = _option(urls, context, root)
    subject = f"agent {agents[0]['id']} is ready at {urls[0]}" if len(urls) == 1 else f"{len(urls)} agents are ready"
    then = "running tasks stop too" if config.plain else "runs continue"
    click.echo(f"{subject}; press Ctrl-C to stop ({then})")
    if applier.option:
        variable = f"PRIME_CONTEXT={context}" if context else f"PRIME_HOST={urls[0]}"
        click.echo(f"to connect from another terminal, run: export {variable}")
    if len(urls) > 1:
        for agent in sorted(agents, key=lambda agent: agent["http"]):
            click.echo(f"  {agent['http']}  {agent['id']}  {agent['role']}")
        option = f"--context {context}" if context else f"--host {','.join(urls)}"
        click.echo(f"watch them: prime {option} cluster status --watch")
    if "docker" in config.executors and not any("docker" in agent["executors"] for agent in agents):
        click.echo("Docker is not available, so jobs that use containers cannot run")
    if client.token:
        click.echo(f"the web UI and remote commands need a token: export PRIME_TOKEN={client.token}")
    if not project_files(root):
        then = "and it will be applied automatically" if watch else "then run `prime job apply`"
        click.echo(f"this is not a project folder: create one here with `prime init`, {then}")
    else:
        formatting.note("reading the project; this takes longer if its packages must be installed first")
    loop.apply()
    if watch:
        click.echo("files are applied when you save them, and any errors appear here")
    if name := _job_to_try(applier):
        click.echo(f"try: prime{applier.option} job run {name} --follow")
    if watch:
        threading.Thread(target=loop.run, daemon=True).start()


def _add_context(urls: list[str], token: str) -> str:
    """Add a context for this cluster, so that its agents get no token of another one.

    It is called `dev`, or `dev-PORT` if there is another one of that name. Returns its name, "" if that failed.
    """
    from agent.cli.connection.context_file import Context, changing

    try:
        with changing() as contexts:
            name = "dev" if "dev" not in contexts.by_name else f"dev-{urls[0].rpartition(':')[2]}"
            contexts.by_name[name] = Context(tuple(urls), token, pid=os.getpid())
    except ConfigError as error:
        formatting.note(f"no context was saved for these agents, so commands may send them a token: {error}")
        return ""
    return name


def _forget_context() -> None:
    """Remove the context of this cluster, if it has one."""
    from agent.cli.connection.context_file import changing, read

    with suppress(ConfigError):  # without its process it does not count any more
        if any(context.pid == os.getpid() for context in read().by_name.values()):
            with changing() as contexts:
                kept = {name: one for name, one in contexts.by_name.items() if one.pid != os.getpid()}
                contexts.by_name = kept


def _option(urls: list[str], context: str, root: Path) -> str:
    """Return the option that selects these agents, "" if commands in the project's folder reach them without one."""
    from agent.cli.connection import target
    from agent.project.folder import load_project

    project = load_project(root).project
    with suppress(ConfigError):
        if set(target.find({}, lambda: project.host if project is not None else "").hosts) <= set(urls):
            return ""
    return f" --context {context}" if context else f" --host {urls[0]}"


def _job_to_try(applier: Applier) -> str:
    """Return the name of an applied job, "" if there is none. It prefers one without warnings, then with a schedule."""
    warned = applier.warned
    scheduled = set()
    if warned:
        with suppress(ClientError):
            jobs = applier.client.get(("projects", applier.project, "jobs"))["jobs"]
            defined = {job["name"]: job["family"] or job["name"] for job in jobs}  # a family itself cannot run
            warned = {name: warned[definition] for name, definition in defined.items() if definition in warned}
            scheduled = {job["name"] for job in jobs if job["interval"]}
    return min(warned, key=lambda job: (warned[job], job not in scheduled), default="")
