"""What a local attempt gets differently if its namespace has a policy (docs/teams.md#policies)."""

from __future__ import annotations

import resource
from collections.abc import Mapping
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Final

from executors.local.cgroups import process_limits
from executors.privileges import User

UMASK: Final = 0o077  # what a task writes to /tmp is its user's alone
_WRITABLE: Final = ("HOME", "TMPDIR", "XDG_*_HOME", "XDG_RUNTIME_DIR", "*CACHE", "*CACHE_DIR", "UV_*_DIR")
"""Variables that name folders to which programs write. With the agent's values, all namespaces would share them."""
_KERNEL_LIMITS: Final = (Path("/proc/sys/kernel/pid_max"), Path("/proc/sys/kernel/threads-max"))


def environment(passed: Mapping[str, str], user: User | None, directory: str) -> dict[str, str]:
    """Return the defaults of an attempt's environment.

    Args:
        passed: the variables that the agent passes to all attempts.
        user: of the attempt; None = the agent's own.
        directory: the attempt's. It is the HOME of a user who owns no home.
    """
    kept = {name: value for name, value in passed.items() if not any(fnmatchcase(name, one) for one in _WRITABLE)}
    return kept if user is not None and _owns_home(user) else kept | {"HOME": directory}


def _owns_home(user: User) -> bool:
    try:
        return bool(user.home) and Path(user.home).stat().st_uid == user.uid
    except OSError:
        return False


def processes_max() -> int | None:
    """Return half of the processes and threads that the agent and all its tasks may have; None = unknown. Blocks."""
    limits = [*process_limits().values(), *(int(file.read_text()) for file in _KERNEL_LIMITS if file.exists())]
    own = resource.getrlimit(resource.RLIMIT_NPROC)[0]
    shares = [limit // 2 for limit in limits] + ([] if own == resource.RLIM_INFINITY else [own])  # each user has `own`
    return min(shares, default=None)
