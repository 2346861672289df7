"""What a local attempt needs to run Python: an interpreter, uv, and a cache for environments."""

from __future__ import annotations

import logging
import os
import sys
import sysconfig
from dataclasses import dataclass
from pathlib import Path

from executors.privileges import User
from prime._contract import CACHE, CACHE_BYTES, UV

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

    def variables(self, user: User | None, scope: str = "") -> dict[str, str]:
        """Return the variables by which an attempt finds the cache and the programs.

        A program that the user cannot reach is left out, so that the attempt searches its PATH.

        scope: the namespace, if it must have a cache of its own. Its attempts create that in the part of their user.
        """
        cache = self.folder(user) / "namespaces" / scope if scope else self.folder(user)
        programs = {"PRIME_PYTHON": _python(), UV: _uv()}
        return {
            **{
                name: str(path)
                for name, path in programs.items()
                if path is not None and (user is None or all(map(user.passes, path.parents)))
            },
            CACHE: str(cache),
            CACHE_BYTES: str(self.limit_bytes),
        }


def _python() -> Path:
    """Return the interpreter without prime's packages. The single file has it under two names (`scripts/binary`)."""
    own = Path(sys.executable).resolve()
    return own.with_name("python3") if own.with_name(f"{own.name}._pth").exists() else own


def _uv() -> Path | None:
    """Return the uv that was installed with prime."""
    folders = (Path(sys.executable).parent, sysconfig.get_path("scripts"), sysconfig.get_path("scripts", "posix_user"))
    return next((path for folder in folders if os.access(path := Path(folder, "uv"), os.X_OK)), None)
