"""What a local attempt needs to run Python: an interpreter, uv, and a cache for environments."""

from __future__ import annotations

import logging
import os
import sys
import sysconfig
from dataclasses import dataclass
from pathlib import Path

from executors.privileges import User

_log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class PythonCache:
    """The place of the environments that attempts share. They fill and prune it themselves."""

    root: Path
    limit_bytes: int

    def folder(self, user: User | None) -> Path:
        """Return the part of one user, so that no user runs what another has installed. None = the agent's user."""
        return self.root / str(os.geteuid() if user is None else user.uid)

    def create(self, user: User | None) -> None:
        """Create the part of a user. A failure is logged: it concerns only the attempts that need the cache."""
        folder = self.folder(user)
        try:
            self.root.mkdir(parents=True, exist_ok=True)
            folder.mkdir(mode=0o700, exist_ok=True)
            if user is not None:
                os.chown(folder, user.uid, user.gid, follow_symlinks=False)
                if not user.passes(self.root):
                    self.root.chmod(self.root.stat().st_mode | 0o011)
        except OSError as error:
            _log.warning("Python tasks have no cache; set python-cache", extra={"path": folder, "error": str(error)})

    def variables(self, user: User | None) -> dict[str, str]:
        """Return the variables by which an attempt finds the cache and the programs."""
        return {
            "PRIME_PYTHON": os.path.realpath(sys.executable),  # outside prime's virtual environment
            "PRIME_UV": _uv(),
            "PRIME_CACHE": str(self.folder(user)),
            "PRIME_CACHE_BYTES": str(self.limit_bytes),
        }


def _uv() -> str:
    """Return the path of the uv that was installed with prime, else its name."""
    folders = (Path(sys.executable).parent, sysconfig.get_path("scripts"), sysconfig.get_path("scripts", "posix_user"))
    return next((str(path) for folder in folders if os.access(path := Path(folder, "uv"), os.X_OK)), "uv")
