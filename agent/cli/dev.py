"""`prime dev`: a development cluster on this machine, with the current project."""

from __future__ import annotations

import errno
import os
import signal
import socket
import subprocess
import threading
import time
from contextlib import suppress
from itertools import chain
from pathlib import Path
from typing import TYPE_CHECKING, Final

import click

from agent.cli import formatting
from agent.cli.agent import run_agent
from agent.cli.common import RUN_FAILED, USAGE, fail
from agent.client_errors import ClientError, Refused
from agent.util import logging
from agent.util.python import python_command

if TYPE_CHECKING:
    from agent.config.settings import AgentConfig
    from agent.daemon.components import Components

PORT_DISTANCE: Final = (
    10  # distance between the ports of two agents: each uses one for HTTP, and the next for other agents
)
NOTE_S: Final = 30.0  # between messages about an agent that is not ready
ANSWER_S: Final = 5.0
LOOK_S: Final = 0.2


@click.command()
@click.option(
    "--data-dir",
    type=click.Path(file_okay=False, path_type=Path),
    help="Data directory. Default: .prime in the project.",
)
@click.option("--http", default="127.0.0.1:9100", show_default=True, help="HTTP address of the first agent.")
@click.option("--agents", default=3, show_default=True, type=click.IntRange(1, 9), help="Number of agents.")
@click.option(
    "--log-level", default="warning", show_default=True, type=click.Choice(logging.LEVELS), help="Events to log."
)
def dev(data_dir: Path | None, http: str, agents: int, log_level: str) -> None:
    """Run a development cluster on this machine, with SQLite and with the current project applied.

    If Docker is not available, jobs with the executor docker run as local processes, without their images.
    """
    from agent.config.settings import AgentConfig, host_port
    from agent.config.task_environment import for_development, shared_python_cache
    from agent.errors import ConfigError
    from agent.project.folder import find_folder

    logging.set_up(log_level)
    root = find_folder(Path.cwd())
    data_dir = data_dir or (root or Path()) / ".prime"
    try:
        host, port = host_port(http, "--http")
        config = AgentConfig(
            data_dir=data_dir,
            http=http,
            bind="127.0.0.1:0",
            database=f"sqlite:///{(data_dir / 'runs.db').resolve()}",
            fallback=(("docker", "process"),),
            tests=True,
            task_environment=for_development(os.environ),
            python_cache=shared_python_cache(os.environ),
        )
    except ConfigError as error:
        fail(str(error), USAGE)
    if agents > 1 and port + PORT_DISTANCE * agents > 65_535:
        fail(f"--http {http}: the agents also need higher ports; choose a lower one", USAGE)
    _refuse_other_count(data_dir, agents)
    _keep_out_of_git(data_dir)
    try:
        if agents == 1:
            _run_one(config, root)
        else:
            _run_many(config, agents, host, port, root, log_level)
    finally:
        _forget_context()


def _run_one(config: AgentConfig, root: Path | None) -> None:
    def started(daemon: Components) -> None:
        threading.Thread(target=_greet, args=([daemon.http], root), daemon=True).start()

    run_agent(config, started=started)


def _run_many(config: AgentConfig, count: int, host: str, port: int, root: Path | None, log_level: str) -> None:
    """Run each agent in its own process, so that you can kill one and see the others continue."""
    from agent.security.cluster_keys import Keys, create, new_key

    key = config.data_dir / "cluster.key"
    if not key.exists():
        create(key, Keys((new_key(),)))
    ports = (
        [(port + PORT_DISTANCE * index, port + PORT_DISTANCE * index + 1) for index in range(count)]
        if port
        else _free_ports(host, count)
    )
    join = ",".join(f"{host}:{peer}" for _http, peer in ports)
    for stop in (signal.SIGTERM, signal.SIGINT):
        if signal.getsignal(stop) != signal.SIG_IGN:  # as a shell has it for what it starts in the background
            signal.signal(stop, _interrupt_once)
    _refuse_used_ports(host, ports)
    agents = []
    for number, (http_port, peer_port) in enumerate(ports, 1):
        command = [
            *python_command("agent.cli.main", "agent", "start", "--data-dir", str(config.data_dir / str(number))),
            *("--http", f"{host}:{http_port}", "--bind", f"{host}:{peer_port}", "--join", join),
            *("--bootstrap-expect", str(count), "--cluster-key", str(key), "--database", config.database),
            *("--config", "", "--fallback", "docker=process", "--tests", "--log-level", log_level),
            *("--task-environment", ",".join(config.task_environment), "--python-cache", config.python_cache),
        ]
        agents.append(subprocess.Popen(command))
    try:
        urls = [f"http://{host}:{http_port}" for http_port, _peer in ports]
        _wait_until_ready(agents, urls)
        _greet(urls, root)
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


def _wait_until_ready(agents: list[subprocess.Popen[bytes]], urls: list[str]) -> None:
    """Wait until all agents take work, however long that takes. An agent that cannot continue exits by itself."""
    from agent.client import Client

    noted_s = time.monotonic()
    waiting = list(urls)
    while waiting:
        if any(agent.poll() is not None for agent in agents):
            fail("an agent has exited; see its messages above", RUN_FAILED)
        try:
            Client([waiting[0]], limit_s=ANSWER_S).get("/readyz")
            waiting.pop(0)
        except ClientError as error:
            if time.monotonic() - noted_s >= NOTE_S:
                noted_s = time.monotonic()
                reason = f": {error}" if isinstance(error, Refused) else ""  # of an agent that responds
                formatting.note(f"waiting for the agent at {waiting[0]} to start (Ctrl-C stops all agents){reason}")
            time.sleep(LOOK_S)


def _watch(agents: list[subprocess.Popen[bytes]], urls: list[str]) -> None:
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


def _refuse_other_count(data_dir: Path, agents: int) -> None:
    """Exit if the data directory has another number of agents: their database and their jobs belong together."""
    numbers = [int(file.parent.name) for file in data_dir.glob("[1-9]/identity.json")]
    existing = 1 if (data_dir / "identity.json").exists() else max(numbers, default=0)  # directories may be missing
    if existing not in (0, agents):
        fail(
            f"{data_dir} has a cluster of {existing}: start it with --agents {existing}, or choose another --data-dir",
            USAGE,
        )


def _keep_out_of_git(data_dir: Path) -> None:
    """Create the data directory, ignored by git: it is inside a project, and holds the key of the secrets."""
    try:
        data_dir.mkdir(parents=True, exist_ok=True, mode=0o700)
        (data_dir / ".gitignore").write_text("*\n")
    except OSError as error:
        fail(f"{data_dir} cannot be written: {error.strerror}; choose another with --data-dir", USAGE)


def _greet(urls: list[str], root: Path | None) -> None:
    """Apply the current project, and print what to do next."""
    from agent.client import Client

    context = _add_context(urls)
    agents = Client(urls).get(["cluster"])["agents"]
    subject = f"agent {agents[0]['id']} is ready at {urls[0]}" if len(urls) == 1 else f"{len(urls)} agents are ready"
    click.echo(f"{subject}; Ctrl-C stops {'it; its' if len(urls) == 1 else 'them; their'} runs continue")
    if len(urls) > 1:
        for agent in sorted(agents, key=lambda agent: agent["http"]):
            click.echo(f"  {agent['http']}  {agent['id']}  {agent['role']}")
        option = f"--context {context}" if context else f"--host {','.join(urls)}"
        click.echo(f"watch them: prime {option} cluster status --watch")
    if not any("docker" in agent["executors"] for agent in agents):
        click.echo(
            "Docker is not available: jobs for docker run as local processes. Their images are not used, so the "
            "programs of their plugins must be installed on this machine"
        )
    if root is None:
        click.echo("this is not a project folder: change to one, and run `prime plugin apply` and `prime job apply`")
        return
    try:
        name = _apply(urls, root)
    except ClientError as error:
        formatting.note(f"the project was not applied: {error}")
    except SystemExit:  # the errors were printed
        formatting.note("the project was not applied; correct it, then run `prime plugin apply` and `prime job apply`")
    else:
        if name:
            click.echo(f"try: prime{_option(urls, context, root)} job run {name} --follow")


def _add_context(urls: list[str]) -> str:
    """Add a context for this cluster, so that its agents get no token of another one.

    It is called `dev`, or `dev-PORT` if there is another one of that name. Returns its name, "" if that failed.
    """
    from agent.cli.context_file import Context, changing
    from agent.errors import ConfigError

    try:
        with changing() as contexts:
            name = "dev" if "dev" not in contexts.by_name else f"dev-{urls[0].rpartition(':')[2]}"
            contexts.by_name[name] = Context(tuple(urls), pid=os.getpid())
    except ConfigError as error:
        formatting.note(f"there is no context for these agents, so commands may send them a token: {error}")
        return ""
    return name


def _forget_context() -> None:
    """Remove the context of this cluster, if it has one."""
    from agent.cli.context_file import changing, read
    from agent.errors import ConfigError

    with suppress(ConfigError):  # without its process it does not count any more
        if any(context.pid == os.getpid() for context in read().by_name.values()):
            with changing() as contexts:
                kept = {name: one for name, one in contexts.by_name.items() if one.pid != os.getpid()}
                contexts.by_name = kept


def _option(urls: list[str], context: str, root: Path) -> str:
    """Return the option that selects these agents, "" if commands in the project's folder reach them without one."""
    from agent.cli import target
    from agent.errors import ConfigError
    from agent.project.folder import load_project

    project = load_project(root).project
    with suppress(ConfigError):
        if set(target.find({}, lambda: project.host if project is not None else "").hosts) <= set(urls):
            return ""
    return f" --context {context}" if context else f" --host {urls[0]}"


def _apply(urls: list[str], root: Path) -> str:
    """Apply plugins and jobs, each job on its own, so that one with errors does not block the others.

    Returns the name of a job to try, "" if there is none. It prefers jobs without warnings, then jobs with a schedule.
    """
    from agent.cli.apply import apply_jobs, apply_project, drop_settled_warnings
    from agent.cli.common import listed, open_folder, show_applied, show_problems, user_name
    from agent.client import Client

    client, folder = Client(urls, user_name()), open_folder(root)
    assert folder.project is not None
    apply_project(client, folder)
    name = folder.project.name
    if folder.plugin_files:
        plugins = [{"path": file, "yaml": text} for file, text in folder.plugin_files]
        client.post(["projects", name, "plugins"], {"plugins": plugins})
    jobs, responses = list(folder.jobs()), []
    for job in jobs:
        try:
            responses += apply_jobs(client, folder, [job])
        except Refused as error:
            show_problems(error.problems, folder)
            formatting.note(f"{folder.shown(job.file.path)} was not applied" + ("" if error.problems else f": {error}"))
    drop_settled_warnings(responses, folder, jobs)
    applied: dict[str, bool] = {}  # job -> whether it has warnings
    for response in responses:
        show_applied(response, folder)
        applied |= dict.fromkeys(response["jobs"], bool(response["warnings"]))
    click.echo(f"project {name} is applied: {listed(list(applied)) or 'no jobs'}")
    scheduled = {job["name"] for job in client.get(["projects", name, "jobs"])["jobs"] if job["interval"]}
    return min(applied, key=lambda job: (applied[job], job not in scheduled), default="")
