"""The checks before a host joins a cluster. An agent with a wrong address or key would wait forever."""

from __future__ import annotations

import socket
import sys
from collections.abc import Sequence
from typing import Final

import zmq

from agent.cli.install.errors import ClusterUnreachable, InstallError
from agent.cli.install.plan import CLUSTER_KEY
from agent.config.settings import host_port
from agent.security import cluster_keys
from agent.security.cluster_keys import Keys
from agent.security.key_file import KeyFileError
from transport.zmq import CurveKey

CONNECT_S: Final = 5
KEY_FILE_BYTES_MAX: Final = 64 * 1024
PIPE_THE_KEY: Final = f"on the first host, run: sudo cat {CLUSTER_KEY} | ssh root@THIS_HOST prime install ..."


def read_keys() -> Keys:
    """Return the cluster's keys from an earlier try, or else from stdin. Raises InstallError and OSError."""
    if CLUSTER_KEY.exists():
        source, data = str(CLUSTER_KEY), CLUSTER_KEY.read_bytes()
    else:
        source, data = "stdin", b"" if sys.stdin.isatty() else sys.stdin.buffer.read(KEY_FILE_BYTES_MAX)
    if not data.strip():
        raise InstallError(f"--join needs the cluster key, but {source} contains none", PIPE_THE_KEY)
    try:
        return cluster_keys.parse(data.decode("utf-8-sig", errors="replace"), source)
    except KeyFileError as error:
        raise InstallError(str(error), PIPE_THE_KEY) from error


def check_cluster(addresses: Sequence[str], keys: Keys) -> None:
    """Raise ClusterUnreachable unless one of these agents accepts one of the keys."""
    reasons = []
    for address in addresses:
        try:
            with socket.create_connection(host_port(address, "--join"), CONNECT_S) as connection:
                is_ipv6 = connection.family == socket.AF_INET6
        except OSError as error:
            reasons.append(f"cannot connect to {address}: {error.strerror or error}")
            continue
        if any(_accepts(address, key, is_ipv6=is_ipv6) for key in keys.keys):
            return
        raise ClusterUnreachable(f"{address} did not accept this cluster key", PIPE_THE_KEY)
    hint = "check that an agent is running there with this `bind` address, and that no firewall blocks the port"
    raise ClusterUnreachable("; ".join(reasons), hint)


def _accepts(address: str, key: bytes, *, is_ipv6: bool) -> bool:
    """Return whether a handshake with an agent succeeds. No message is sent."""
    pair = CurveKey.of_cluster(key)
    with zmq.Context() as context, context.socket(zmq.DEALER) as dealer:
        dealer.linger = 0
        dealer.ipv6 = is_ipv6
        dealer.immediate = True  # the socket only becomes writable after the handshake
        dealer.curve_serverkey = dealer.curve_publickey = pair.public
        dealer.curve_secretkey = pair.secret
        dealer.connect(f"tcp://{address}")
        return bool(dealer.poll(1000 * CONNECT_S, zmq.POLLOUT))
