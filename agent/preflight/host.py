"""Checks of the kernel and of the limits of this process. An agent logs the warnings about limits at its start."""

from __future__ import annotations

import os
import resource
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from agent.api.access_policy import needs_tokens
from agent.api.server.connection_limits import connections_allowed
from agent.cluster.network import OWN_KEY
from agent.cluster.open_files import AGENTS_MAX, FILES, FILES_PER_SLOT, agents_allowed
from agent.config.settings import AgentConfig
from agent.config.sources import LoadedSettings
from agent.errors import ConfigError
from agent.executor_registry import check_kernel
from agent.preflight.findings import Finding, Level, nearest_existing, unwritable
from agent.security.key_exposure import is_readable
from agent.store.data_dir import ATTEMPTS, KEY
from executors import procfs
from executors.errors import EngineUnreachable
from executors.local.cgroups import NoCgroups, find_parent, process_limits
from executors.privileges import check_way, look_up

# Estimates for an agent with its supervisor and watchdog, and for each attempt in addition.
THREADS: Final = 100
THREADS_PER_SLOT: Final = 4
_IS_LINUX: Final = sys.platform == "linux"
_UNLIMITED: Final = {
    "RLIMIT_FSIZE": ("the agent cannot write files larger than {} bytes", "-f", "LimitFSIZE"),
    "RLIMIT_CPU": ("the agent is killed after {} seconds of CPU time", "-t", "LimitCPU"),
}
"""Limits that an agent reaches sooner or later: the effect, and the names for ulimit and systemd."""


def kernel(settings: LoadedSettings) -> Iterator[Finding]:
    """Check the system calls that the agent needs."""
    if not _IS_LINUX:
        yield Finding("kernel", "an agent requires Linux; run this check on the agent's host, or in its container")
        return
    try:
        check_kernel(settings.config)
    except ConfigError as error:
        yield Finding("kernel", str(error))


def limits(config: AgentConfig) -> Iterator[Finding]:
    """Check whether the limits of this process are enough for an agent whose slots are all in use."""
    slots = config.slots_or_default
    files = resource.getrlimit(resource.RLIMIT_NOFILE)[0]
    connections = connections_allowed(config.http_connections)
    needed = FILES + FILES_PER_SLOT * slots
    raise_it = "raise the limit (ulimit -n; systemd: LimitNOFILE=)"
    if files - connections < needed:
        text = f"{files - connections} of {files} open files remain after HTTP, but {slots} slots need about {needed}"
        yield Finding("RLIMIT_NOFILE", f"{text}; {raise_it} or lower --slots")
    elif connections < config.http_connections:
        text = f"the open file limit of {files} allows only {connections} of {config.http_connections} HTTP connections"
        yield Finding("RLIMIT_NOFILE", f"{text}; for more, {raise_it}", Level.NOTE)
    if config.join and (agents := agents_allowed(slots)) < AGENTS_MAX:
        text = f"the hard open file limit allows at most {agents} agents in the cluster"
        yield Finding("RLIMIT_NOFILE", f"{text}; for more, raise it (ulimit -Hn; systemd: LimitNOFILE=)", Level.NOTE)
    processes = {str(file): (limit, "systemd: TasksMax=") for file, limit in process_limits().items()}
    if os.geteuid() != 0 or config.run_as:  # it does not hold for root
        processes["RLIMIT_NPROC"] = resource.getrlimit(resource.RLIMIT_NPROC)[0], "ulimit -u; systemd: LimitNPROC="
    needed = THREADS + THREADS_PER_SLOT * slots
    for where, (limit, how) in processes.items():
        if limit != resource.RLIM_INFINITY and limit < needed:
            text = f"the process and thread limit is {limit}, but {slots} slots need about {needed}"
            yield Finding(where, f"{text}; raise the limit ({how}) or lower --slots")
    for name, (effect, option, key) in _UNLIMITED.items():
        if (limit := resource.getrlimit(getattr(resource, name))[0]) != resource.RLIM_INFINITY:
            yield Finding(name, f"{effect.format(limit)}; remove the limit (ulimit {option}; systemd: {key}=infinity)")


def local_tasks(settings: LoadedSettings) -> Iterator[Finding]:
    """Check what the executor `process` needs: marks, cgroups, folders, and the user of the tasks."""
    config = settings.config
    if "process" not in config.executors or not _IS_LINUX:
        return
    if procfs.limit_mark(0) == procfs.NO_LIMIT_MARK:
        text = "is too low to tag task processes, so they are tracked only by session ID and JOB_DIR"
        yield Finding("RLIMIT_RTTIME", f"{text}; a systemd service has no such limit", Level.NOTE)
    try:
        find_parent(enable=False)
    except NoCgroups as error:
        text = "memory limits for local tasks would be monitored by the agent, not enforced by the kernel"
        yield Finding("cgroups", f"{text}: {error}; see docs/reference/executors.md", Level.NOTE)
    if sys.platform == "linux" and os.statvfs(nearest_existing(config.data_dir / ATTEMPTS)).f_flag & os.ST_NOEXEC:
        text = "is mounted with noexec, so tasks cannot run their own programs; mount it with exec"
        yield Finding(settings.where("data_dir"), f"{config.data_dir} {text}")
    if config.python_cache and (why := unwritable(Path(config.python_cache))):
        yield Finding(settings.where("python_cache"), f"Python tasks would have no cache: {why}")
    if config.keep_dir and (why := unwritable(Path(config.keep_dir))):
        yield Finding(settings.where("keep_dir"), f"cannot create the `airflow.keep` folders: {why}")
    if config.run_as:
        yield from _task_user(settings)
    if exposed := exposed_keys(config):
        yield Finding("executor process", exposed)


def exposed_keys(config: AgentConfig) -> str:
    """Return a warning if local tasks can bypass the tokens that the agent requires, else ""."""
    if not needs_tokens(config) or not tasks_read_keys(config):
        return ""
    return (
        "while the cluster has no policy, local tasks can read the agent's keys, so only admins may change code or "
        "secrets; set --run-as to another user than the agent's, or remove `process` from --executors; see "
        "docs/upgrading.md#separate-tasks-from-the-agent"
    )


def tasks_read_keys(config: AgentConfig) -> bool:
    """Return whether local tasks without a policy can read one of the agent's keys."""
    if "process" not in config.executors:
        return False
    if not config.run_as:
        return True
    keys = (
        config.secret_key or config.data_dir / KEY,
        config.cluster_key or config.data_dir / OWN_KEY,
        config.bootstrap_token,
        config.tls_key,
    )
    return any(is_readable(Path(key), config.run_as) for key in keys if key)


def _task_user(settings: LoadedSettings) -> Iterator[Finding]:
    config = settings.config
    try:
        user = look_up(config.run_as)
    except ValueError:
        return  # the check of the executor reports it
    for field in ("data_dir", "python_cache", "keep_dir"):
        if named := getattr(config, field):  # the agent opens the folder itself, but none above it
            folder = Path(named)
            try:
                check_way(user, folder, filter(Path.exists, folder.absolute().parents))
            except EngineUnreachable as error:
                yield Finding(settings.where(field), str(error))
