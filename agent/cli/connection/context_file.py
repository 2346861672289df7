"""The user's contexts, in ~/.config/prime/contexts.json: clusters by name, with their agents, token and CA."""

from __future__ import annotations

import fcntl
import json
import os
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Final

from agent.errors import ConfigError
from agent.util.files import NotPrivate, read_private, write_whole

DEFAULT: Final = "default"  # the context without an entry: the agent on this machine, and the token file
SETTINGS: Final = ("XDG_CONFIG_HOME", ".config")
BYTES_MAX: Final = 1024 * 1024


@dataclass(frozen=True, slots=True)
class Context:
    """A cluster.

    Args:
        hosts: URLs of its agents.
        token: "" = that of the environment, if there is one.
        ca: CA certificate file, "" = the system's CAs.
        pid: the `prime dev` that runs the cluster. It gets no other token, and its context ends with it. 0 = none.
        session: the token from `prime login`. It is used in place of `token` until `prime logout`.
    """

    hosts: tuple[str, ...]
    token: str = field(default="", repr=False)
    ca: str = ""
    pid: int = 0
    session: str = field(default="", repr=False)

    @property
    def bearer(self) -> str:
        """The token that commands send."""
        return self.session or self.token


@dataclass(slots=True)
class Contexts:
    """All contexts by name, without the default one. current: the one that `prime context use` chose."""

    current: str = DEFAULT
    by_name: dict[str, Context] = field(default_factory=dict)

    def of(self, hosts: Sequence[str]) -> Context | None:
        """Return the context that has all these agents, the current one first."""
        ordered = sorted(self.by_name, key=lambda name: name != self.current)
        return next((self.by_name[name] for name in ordered if set(hosts) <= set(self.by_name[name].hosts)), None)

    def name_of(self, context: Context | None) -> str:
        """Return the name of one of these contexts, "" for None."""
        return next((name for name, one in self.by_name.items() if one is context), "")


def user_folder(variable: str, usual: str) -> Path:
    """Return a folder of the user's files. It may be missing, or belong to another user, as after `sudo -u`.

    A relative path in the variable is ignored, as the XDG specification demands. Otherwise the current folder could
    supply the token. A user without a home directory has no such files.

    Args:
        variable: names the folder, such as XDG_CONFIG_HOME.
        usual: where it is in the home directory otherwise.
    """
    named = Path(os.environ.get(variable, ""))
    if named.is_absolute():
        return named
    home = Path(os.path.expanduser("~"))  # noqa: PTH111  `Path.home` raises an error if there is none
    return home / usual if home.is_absolute() else Path(os.devnull)


def token_path() -> Path:
    """Return the file with the token of the default context."""
    return user_folder(*SETTINGS) / "prime" / "token"


def path() -> Path:
    """Return the file with the contexts."""
    return user_folder(*SETTINGS) / "prime" / "contexts.json"


def read() -> Contexts:
    """Return the user's contexts, without those whose `prime dev` has ended. Raises ConfigError.

    If the current context no longer exists, `default` becomes the current one, as after `prime context remove`.
    """
    file = path()
    if not os.path.exists(file):  # noqa: PTH110  `Path.exists` raises an error for a closed folder
        return Contexts()
    try:
        text, _status = read_private(file, BYTES_MAX, "the tokens", "replace the tokens")
        stored = json.loads(text)
        found = {
            name: Context(
                tuple(map(str, one["hosts"])),
                str(one["token"]),
                str(one["ca"]),
                int(one["pid"]),
                str(one.get("session", "")),
            )
            for name, one in stored["contexts"].items()
        }
        lasting = {name: one for name, one in found.items() if _lasts(one)}
        return Contexts(stored["current"] if stored["current"] in lasting else DEFAULT, lasting)
    except NotPrivate as error:
        raise ConfigError(str(error)) from error
    except OSError as error:
        raise ConfigError(f"cannot read {file}: {error.strerror or error}") from error
    except (ValueError, KeyError, TypeError, AttributeError, OverflowError, RecursionError) as error:
        text = f"{file} is not a valid contexts file; fix it, or delete it and run `prime context add` again"
        raise ConfigError(text) from error


def _lasts(context: Context) -> bool:
    if not context.pid:
        return True
    try:
        os.kill(context.pid, 0)
    except ProcessLookupError:
        return False
    except PermissionError:  # another user's process has the number now
        return False
    return True


@contextmanager
def changing() -> Iterator[Contexts]:
    """Write back what the block changes in the contexts. Others wait meanwhile. Raises ConfigError."""
    file = path()
    try:
        file.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        lock = os.open(file.parent, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    except OSError as error:
        raise ConfigError(f"cannot write {file}: {error.strerror or error}") from error
    try:
        fcntl.flock(lock, fcntl.LOCK_EX)
        contexts = read()
        yield contexts
        stored = {
            "current": contexts.current,
            "contexts": {name: asdict(one) for name, one in contexts.by_name.items()},
        }
        write_whole(file, json.dumps(stored, indent=2) + "\n", replace=True)
    except OSError as error:
        raise ConfigError(f"cannot write {file}: {error.strerror or error}") from error
    finally:
        os.close(lock)
