"""`prime agent`: start an agent, and check whether it is ready."""

from __future__ import annotations

import asyncio
import json
import logging
import os
import shutil
import time
from pathlib import Path
from typing import Any, Final

import click

from agent.cli.commands.config import data_dir_here, read_settings, settings_options
from agent.cli.common import REFUSED, RUN_FAILED, UNREACHABLE, USAGE, exit_on, fail
from agent.cli.lazy import LazyGroup
from agent.cli.systems import is_linux, refuse_agent
from agent.cli.terminal import formatting
from agent.client.errors import Refused, Unreachable
from agent.config.settings import AgentConfig
from agent.daemon.imports import import_agent
from agent.errors import AgentRemoved, ConfigError, PrimeError
from agent.util import logging as log_lines
from agent.util.collector import short_collections, uncollected

log = logging.getLogger(__name__)

READY_S: Final = 10.0
AGAIN_S: Final = 0.5
AGENT_IN_CONTAINER: Final = "Run it in a container and connect with `docker exec`, or use `prime dev` to develop jobs"
DISK_FULL_BYTES: Final = 1024 * 1024  # a disk with less free space counts as full


@click.group(cls=LazyGroup)
def agent() -> None:
    """Run an agent."""


@agent.command()
@settings_options
def start(file: str | None, **flags: object) -> None:
    """Start an agent and run it until SIGTERM or SIGINT.

    Each option can also be set with a PRIME_<OPTION> environment variable or in the settings file; see `prime config`.
    """
    if not is_linux() and not flags["plain"]:
        refuse_agent(AGENT_IN_CONTAINER)
    with uncollected():  # it loads half of the agent's modules
        settings = read_settings(file, flags)
    if settings.errors:
        fail("\n".join(map(str, settings.errors)), USAGE)
    log_lines.set_up(settings.config.log_level, settings.config.log_format)
    for ignored in settings.unrecognized:
        log.warning("a variable is ignored", extra={"variable": ignored.where, "why": ignored.reason})
    for suspect in settings.misleading:
        log.warning("a setting is suspect", extra={"setting": suspect.where, "why": suspect.reason})
    run_agent(settings.config)


@agent.command()
@click.option("--wait", is_flag=True, help="Wait until it is ready.")
def ready(*, wait: bool) -> None:
    """Check whether the local agent is ready for work, for container probes. No token is required.

    The agent is located through its data directory, from PRIME_DATA_DIR or the settings file. If neither is set,
    the agents in PRIME_HOST are checked instead.
    """
    data_dir = data_dir_here()
    if not data_dir.parts and not os.environ.get("PRIME_HOST"):
        remedy = "set PRIME_DATA_DIR to its data directory, PRIME_CONFIG to its settings, or PRIME_HOST to its URL"
        fail(f"no agent is configured here: {remedy}", USAGE)
    file = data_dir / "agent.json" if data_dir.parts else None
    notes = formatting.WaitNotes()
    while (unready := _unready(file)) is not None:
        reason, code = unready
        if not wait:
            fail(reason, code)
        notes.show(f"not ready yet: {reason}")
        time.sleep(AGAIN_S)


def _unready(file: Path | None) -> tuple[str, int] | None:
    """Return why an agent does not accept work, with the exit code, or None if it does.

    file: the one that the agent writes at its start. None: ask the agents in PRIME_HOST.
    """
    from agent.client.client import Client

    try:
        hosts = _named_hosts() if file is None else [json.loads(file.read_text())["http"]]
        Client(hosts, limit_s=READY_S, ca=None).get("/readyz")
    except OSError as error:
        return f"no agent has started yet: {file}: {error.strerror}", UNREACHABLE
    except ValueError:
        return f"no agent has started yet: {file} is incomplete, possibly because this host crashed", UNREACHABLE
    except Unreachable as error:
        return str(error), UNREACHABLE
    except Refused as error:
        return error.detail, REFUSED
    return None


def _named_hosts() -> list[str]:
    from agent.cli.connection.target import read_hosts

    with exit_on(ConfigError):
        return read_hosts(os.environ["PRIME_HOST"], "PRIME_HOST ")


def run_agent(config: AgentConfig, started: Any = None) -> None:
    """Run an agent. Exits with a message if it cannot continue (P9), and with code 4 if its cluster removed it."""
    import_agent()
    from agent.cluster.open_files import raise_small_limit
    from agent.daemon.installation import keep_in_memory
    from agent.daemon.main import serve
    from agent.store.errors import StoreError
    from agent.util.timed_loop import TimedLoop
    from consensus.errors import LogError
    from executors.docker_engine.docker_context import adopt_context
    from executors.privileges import keep_no_copy

    adopt_context(os.environ, only_without_default=True)
    keep_no_copy(plain=config.plain)
    if config.plain:
        raise_small_limit()
    try:
        if not config.private:  # which ends with its command
            keep_in_memory()
        with short_collections(), asyncio.Runner(loop_factory=TimedLoop) as runner:
            runner.run(serve(config, started=started))
    except AgentRemoved as error:
        fail(str(error), REFUSED)
    except (PrimeError, StoreError, LogError, OSError) as error:
        fail(f"the agent stopped: {error}{_disk_full_remark(config.data_dir)}", RUN_FAILED)


def _disk_full_remark(folder: Path) -> str:
    """Return a remark if the disk is full. Not every error says so: SQLite calls it an I/O error."""
    try:
        full = shutil.disk_usage(folder).free < DISK_FULL_BYTES
    except OSError:  # the folder does not exist
        return ""
    return f"; the disk is full: free some space for {folder}" if full else ""
