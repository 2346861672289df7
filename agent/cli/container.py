"""The image's entry point: runs `prime` with its arguments, as the right user (docs/docker.md).

An agent takes over its volume, runs as root, and starts its tasks as the `prime` user. Any other command runs as the
volume's owner. In a container that does not start as root, every command runs as it is.
"""

from __future__ import annotations

import errno
import os
import sys
from pathlib import Path
from typing import Final

import click

from agent.cli.commands.agent import start
from agent.cli.install import takeover
from agent.cli.install.plan import DATA, SERVICE_USER, SETTINGS
from agent.config.settings import SETTINGS as ALL_SETTINGS
from agent.config.settings import AgentConfig
from agent.config.sources import choose_file, gather
from agent.config.types import text_of
from agent.service.auth.tokens import new_token
from agent.util.files import write_whole
from executors.privileges import User, become, look_up

BOOTSTRAP_TOKEN: Final = DATA / "bootstrap.token"
OWN_TOKEN: Final = DATA / ".config/prime/token"  # for commands that `docker exec` starts
AS_BEFORE: Final = "To run the agent and its tasks as one user instead, start the container as user 10001"


def main(words: list[str]) -> None:
    """Replace this process with `prime`."""
    if os.geteuid() == 0:
        try:
            _choose_user(words)
        except (OSError, ValueError) as error:
            sys.exit(f"error: cannot prepare the container: {error}. {AS_BEFORE}")
    os.execvp("prime", ["prime", *words])  # noqa: S606  the image's own program


def _choose_user(words: list[str]) -> None:
    """Stay root, or become the tasks' user. Raises OSError, and ValueError if a capability is missing."""
    config = _agent_config(words)
    if config is None:
        if DATA.stat().st_uid != 0:
            become(look_up(SERVICE_USER), is_confined=False)
        return
    user = look_up(SERVICE_USER)
    if not _take_keys(config, user):
        os.environ.pop(ALL_SETTINGS["run_as"].variable, None)  # only root could switch users
        become(user, is_confined=False)
        return
    if not takeover.is_taken(DATA):
        _take_volume(config, user)
    if not config.run_as:
        os.environ[ALL_SETTINGS["run_as"].variable] = SERVICE_USER
    if not config.bootstrap_token:
        os.environ[ALL_SETTINGS["bootstrap_token"].variable] = str(_bootstrap_token())


def _agent_config(words: list[str]) -> AgentConfig | None:
    """Return the settings of the agent that the arguments start. None: they start none."""
    if words[:2] != ["agent", "start"] or "--help" in words or "-h" in words:
        return None
    try:
        flags = start.make_context("start", words[2:]).params
    except click.UsageError:  # `prime` reports it
        return None
    file = choose_file(flags.pop("file"), os.environ)
    texts = {name: text for name, value in flags.items() if (text := text_of(value)) is not None}
    return gather(texts, os.environ, file).config


def _take_keys(config: AgentConfig, user: User) -> bool:
    """Give root the keys. False: they are the user's on a read-only mount, so only that user's agent accepts them."""
    try:
        takeover.take_settings(config, SETTINGS.parent, user.uid)
    except OSError as error:
        if error.errno != errno.EROFS:
            raise
    return not any(file.exists() and file.stat().st_uid == user.uid for file in takeover.key_files(config))


def _take_volume(config: AgentConfig, user: User) -> None:
    home = Path(user.home)
    if home.is_symlink():
        home.unlink()
    home.mkdir(mode=0o700, exist_ok=True)
    os.chown(home, user.uid, user.gid)
    takeover.take_data(config, user.uid, DATA, home, moved_from=DATA)


def _bootstrap_token() -> Path:
    """Return the file with the volume's own token, which the first start creates."""
    if not BOOTSTRAP_TOKEN.exists():
        OWN_TOKEN.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        if not os.path.lexists(OWN_TOKEN):
            OWN_TOKEN.symlink_to(BOOTSTRAP_TOKEN)
        write_whole(BOOTSTRAP_TOKEN, f"{new_token()}\n")
    return BOOTSTRAP_TOKEN


if __name__ == "__main__":
    main(sys.argv[1:])
