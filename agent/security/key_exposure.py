"""Whether the user of an agent's local tasks can read the agent's keys (P8)."""

from __future__ import annotations

import os
import pwd
import stat
from pathlib import Path


def is_readable(file: Path, user: str) -> bool:
    """Return whether a user owns a file or may read it. A missing file will be this process's own."""
    try:
        account = pwd.getpwnam(user)
    except KeyError:  # no task can start, and the executor reports that
        return False
    try:
        status = file.stat()
    except FileNotFoundError:
        return account.pw_uid == os.geteuid()
    is_in_group = status.st_gid in os.getgrouplist(user, account.pw_gid)
    return status.st_uid == account.pw_uid or bool(status.st_mode & (stat.S_IRGRP if is_in_group else stat.S_IROTH))
