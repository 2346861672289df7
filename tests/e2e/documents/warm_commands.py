"""A `prime` for the terminals of pages, whose commands are forked from a process that has loaded their modules.

The pages have hundreds of commands, and most of a command's time is the loading of modules. A small client sends its
arguments, environment, folder and standard streams to this program, and ends with the command's exit code.
"""

from __future__ import annotations

import atexit
import gc
import marshal
import os
import pkgutil
import select
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from importlib import import_module
from pathlib import Path
from typing import Final, NoReturn

from executors.pidfd import open_pidfd

PRELOADED: Final = ("agent.cli", "agent.jobspec", "agent.project", "agent.testing")
REQUEST_BYTES_MAX: Final = 2**20
CLIENT: Final = """\
#!{python} -IS
import marshal, os, socket, sys

server = socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET)
server.connect({address!r})
request = marshal.dumps((sys.argv[1:], dict(os.environ), os.getcwd()))
socket.send_fds(server, [request], [0, 1, 2])
sys.exit(int(server.recv(10)))
"""


@contextmanager
def warm_commands() -> Iterator[str]:
    """Start the server, and yield a folder for the PATH with its client `prime`."""
    with tempfile.TemporaryDirectory() as folder:  # the path of a socket must be short
        address = f"{folder}/socket"
        client = Path(folder, "prime")
        client.write_text(CLIENT.format(python=Path(sys.executable).resolve(), address=address))
        client.chmod(0o700)
        with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as listener:
            listener.bind(address)
            listener.listen()
            command = [sys.executable, "-P", __file__, str(listener.fileno())]
            server = subprocess.Popen(command, stdin=subprocess.PIPE, pass_fds=[listener.fileno()])
        with server:  # closes its stdin, and waits for its end
            yield folder


def _preload() -> None:
    for name in PRELOADED:
        for module in pkgutil.walk_packages(import_module(name).__path__, f"{name}."):
            import_module(module.name)
    gc.freeze()


def _serve(listener: socket.socket) -> None:
    """Fork a process for each client, until stdin is closed."""
    signal.signal(signal.SIGCHLD, signal.SIG_IGN)  # the kernel reaps them
    while sys.stdin not in select.select([sys.stdin, listener], [], [])[0]:
        client, _address = listener.accept()
        if os.fork() == 0:
            listener.close()
            signal.signal(signal.SIGCHLD, signal.SIG_DFL)
            _supervise(client)
        client.close()


def _supervise(client: socket.socket) -> NoReturn:
    """Run a command, and send its exit code. If the client ends first, end the command too."""
    pid = os.fork()
    if pid == 0:
        _run(client)
    endings = select.poll()
    endings.register(client, select.POLLHUP)
    endings.register(open_pidfd(pid), select.POLLIN)
    if client.fileno() in dict(endings.poll()):
        os.kill(pid, signal.SIGTERM)
    else:
        _pid, status = os.waitpid(pid, 0)
        client.send(b"%d" % os.waitstatus_to_exitcode(status))
    os._exit(0)


def _run(client: socket.socket) -> NoReturn:
    """Take the place of the client, and run its command."""
    from prime._start import main

    request, streams, _flags, _address = socket.recv_fds(client, REQUEST_BYTES_MAX, 3)
    client.close()
    arguments, environment, folder = marshal.loads(request)
    for number, stream in enumerate(streams):
        os.dup2(stream, number)
        os.close(stream)
    # The earlier objects remember whether the server's own streams can seek.
    sys.stdout = os.fdopen(1, "w", buffering=1, closefd=False)
    sys.stderr = os.fdopen(2, "w", buffering=1, closefd=False)
    os.chdir(folder)
    os.environ.clear()
    os.environ.update(environment)
    time.tzset()
    sys.argv = [str(Path(sys.executable).with_name("prime")), *arguments]
    try:
        main()
    except SystemExit as end:
        if not isinstance(end.code, int):
            raise
        atexit._run_exitfuncs()
        sys.stdout.flush()
        sys.stderr.flush()
        os._exit(end.code)  # an ordinary exit would copy the memory of all modules, only to free it
    sys.exit(0)


if __name__ == "__main__":
    _preload()
    _serve(socket.socket(fileno=int(sys.argv[1])))
