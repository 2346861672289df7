"""A program for a Python that has the stores' drivers. It serves SFTP on loopback, and lists patterns on request.

It first prints the SFTP server's port and keys. Each line of its input then has the arguments of `list_files`.
"""

from __future__ import annotations

import json
import os
import socket
import sys
import threading
from pathlib import Path

import paramiko  # type: ignore[import]

from prime._file_listing import list_files

KEYS = (paramiko.ECDSAKey.generate(), paramiko.RSAKey.generate(2048))
PASSWORDS: list[str] = []  # that clients have sent


class Login(paramiko.ServerInterface):
    def check_auth_password(self, _user: str, password: str) -> int:
        PASSWORDS.append(password)
        return paramiko.AUTH_SUCCESSFUL

    def check_channel_request(self, _kind: str, _channel: int) -> int:
        return paramiko.OPEN_SUCCEEDED


class Folders(paramiko.SFTPServerInterface):
    def stat(self, path: str) -> object:
        if not Path(path).exists():
            return paramiko.SFTP_NO_SUCH_FILE
        return paramiko.SFTPAttributes.from_stat(Path(path).stat(), Path(path).name)

    def list_folder(self, path: str) -> object:
        if not Path(path).is_dir():
            return paramiko.SFTP_NO_SUCH_FILE
        return [self.stat(str(entry)) for entry in Path(path).iterdir()]


def serve(listener: socket.socket) -> None:
    while True:
        transport = paramiko.Transport(listener.accept()[0])
        for key in KEYS:
            transport.add_server_key(key)
        transport.set_subsystem_handler("sftp", paramiko.SFTPServer, Folders)
        transport.start_server(threading.Event(), Login())


def main() -> None:
    listener = socket.create_server(("127.0.0.1", 0))
    threading.Thread(target=serve, args=(listener,), daemon=True).start()
    keys = [{"public": f"{key.get_name()} {key.get_base64()}", "fingerprint": key.fingerprint} for key in KEYS]
    _send({"port": listener.getsockname()[1], "keys": keys})
    for line in sys.stdin:
        PASSWORDS.clear()
        try:
            answer: dict[str, object] = {"files": [file._asdict() for file in list_files(**json.loads(line))]}
        except Exception as error:
            answer = {"error": type(error).__name__, "message": str(error)}
        _send(answer | {"passwords": PASSWORDS})
    os._exit(0)  # the drivers' threads would delay the exit


def _send(value: object) -> None:
    sys.stdout.write(json.dumps(value) + "\n")
    sys.stdout.flush()


if __name__ == "__main__":
    main()
