"""The loop in which `prime dev` applies saved files, and the socket by which other commands wait for that."""

from __future__ import annotations

import atexit
import json
import os
import select
import socket
import time
from contextlib import suppress
from pathlib import Path
from typing import Final, NoReturn

from agent.cli.project.dev_apply import Applier
from agent.cli.project.unapplied import dev_address
from agent.cli.terminal import formatting
from agent.client.errors import ClientError
from agent.project.watch import Watch
from agent.util.files import remove_tree

LOOK_S: Final = 0.3  # the shortest time between two looks at the files
IDLE_SHARE: Final = 0.01  # of a core that looking may take: a large project is looked at less often
QUIET_S: Final = 0.1  # files are read when none has changed for this long
QUIET_TRIES: Final = 20  # a file that changes all the time does not hold up the others
AGAIN_S: Final = 5.0  # after the agents could not be reached


def _bind(listener: socket.socket, address: str) -> None:
    """Bind a socket to an abstract name, or to a file in a new private folder that lasts as long as this process."""
    if address.startswith("/"):
        remove_tree(folder := Path(address).parent)  # of a killed process with the same id
        folder.mkdir(mode=0o700)
        atexit.register(remove_tree, folder)
        listener.bind(address)
        return
    try:
        listener.bind(address)
    except OSError:  # taken from another PID namespace; commands then only compare their job
        listener.bind("")  # any free name


class EditLoop:
    """Keeps the agents of `prime dev` up to date with a project folder. listens: whether `run` will be called."""

    def __init__(self, applier: Applier, data_dir: Path, *, listens: bool) -> None:
        self._applier = applier
        self._data_dir = data_dir
        self._watch = Watch(data_dir)
        self._failure = ""
        self._listener = socket.socket(socket.AF_UNIX)
        if listens:
            _bind(self._listener, dev_address(os.getpid()))
            self._listener.listen()

    def apply(self) -> None:
        """Apply the folder as it is now."""
        self._watch = Watch(self._data_dir, _outputs())
        try:
            self._applier.apply(self._watch)
        except (ClientError, OSError) as error:
            if str(error) != self._failure:
                formatting.note(f"failed to apply the project, will retry: {error}")
            self._failure = str(error)
        else:
            self._failure = ""

    def run(self) -> NoReturn:
        """Apply each change. A command that connects gets the files that are not applied, once all others are."""
        with self._listener:  # after an error, commands must not wait for this loop
            self._serve()

    def _serve(self) -> NoReturn:
        wait_s = LOOK_S
        while True:
            commands: list[socket.socket] = []
            while select.select([self._listener], [], [], 0 if commands else wait_s)[0]:
                commands.append(self._listener.accept()[0])
            begin_s = time.thread_time()
            has_changed = self._watch.has_changed()
            wait_s = max(LOOK_S, (time.thread_time() - begin_s) / IDLE_SHARE)
            if has_changed or self._failure or self._is_rename_decided():
                self._wait_for_quiet()
                self.apply()
                wait_s = AGAIN_S if self._failure else wait_s
            answer = {"folder": str(self._applier.root), "refused": list(self._applier.refused)}
            answer["notes"] = self._applier.rename_notes()
            for command in commands:
                with command, suppress(OSError):  # it has stopped waiting
                    command.settimeout(AGAIN_S)
                    command.sendall(json.dumps(answer).encode())

    def _is_rename_decided(self) -> bool:
        try:
            return self._applier.is_rename_decided()
        except ClientError:
            return True  # the apply reports it

    def _wait_for_quiet(self) -> None:
        """Return when a burst of saves has ended. An editor may remove a file before it writes the new one."""
        for _ in range(QUIET_TRIES):
            time.sleep(QUIET_S)
            if not self._watch.has_changed():
                return


def _outputs() -> list[tuple[int, int]]:
    """Return the files that receive this program's output. In a watched folder, each apply would cause the next."""
    found = []
    for descriptor in (1, 2):
        with suppress(OSError):
            status = os.fstat(descriptor)
            found.append((status.st_dev, status.st_ino))
    return found
