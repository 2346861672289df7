"""A real Redis stream on three agents, while the watcher, its agent and the leader are killed."""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import pytest

from tests.e2e.cluster import cluster
from tests.e2e.ports import free_ports
from tests.e2e.watchers.kills import FAULTS, check_one_run_each, inject
from tests.e2e.watchers.shop import Shop
from tests.framework.effort import effort
from tests.framework.packages import need
from tests.framework.waiting import until
from tests.plugins.real_packages import CACHE

pytestmark = [pytest.mark.failover, pytest.mark.timeout(1800)]

BATCH: Final = effort(short=6, long=50)  # messages for each fault
PACKAGES: Final = '# /// script\n# dependencies = ["redis>=5"]\n# ///\n'
# The watcher pauses at a `hold` message, after its run is committed and before it is acknowledged.
JOBS: Final = """
def orders():
    import redis

    stream = redis.Redis("127.0.0.1", {port}, decode_responses=True)
    for position in ("0", ">"):  # first the messages that an earlier attempt did not acknowledge
        for _name, messages in stream.xreadgroup("prime", "watcher", {{"orders": position}}, count=100):
            for message_id, fields in messages:
                write("read", fields["number"])
                yield prime.Event(message_id, int(fields["number"]))
                hold = DATA / f"hold-{{fields['number']}}"
                if hold.exists():
                    write("holding", os.getpid())
                while hold.exists():
                    time.sleep(0.05)
                stream.xack("orders", "prime", message_id)

@prime.job(trigger={{"watch": {{"function": orders, "every": 1, "backlog": 20}}}})
def ship(event, run):
    write("ship", event, run.id)
"""


class Redis:
    def __init__(self, port: int) -> None:
        self.port = port

    def __call__(self, *words: object) -> str:
        command = ["redis-cli", "-h", "127.0.0.1", "-p", str(self.port), *map(str, words)]
        return subprocess.run(command, capture_output=True, text=True, check=False).stdout.strip()


@pytest.fixture
def redis(tmp_path: Path) -> Iterator[Redis]:
    need("redis-server", "redis-server")
    client = Redis(free_ports(1)[0])
    command = ["redis-server", "--bind", "127.0.0.1", "--port", str(client.port), "--save", ""]
    with subprocess.Popen(command, cwd=tmp_path, stdout=subprocess.DEVNULL) as server:
        try:
            until(lambda: client("XGROUP", "CREATE", "orders", "prime", "0", "MKSTREAM") == "OK", "Redis starts")
            yield client
        finally:
            server.terminate()


def test_p2_each_message_gets_exactly_one_run(redis: Redis, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PRIME_PYTHON_CACHE", str(CACHE))
    with cluster(tmp_path, short_leases=True) as three:
        shop = Shop(three.members[0], tmp_path)
        shop.apply(JOBS.format(port=redis.port), header=PACKAGES)
        for turn, fault in enumerate(FAULTS):
            numbers = range(turn * BATCH, (turn + 1) * BATCH)
            hold = shop.data / f"hold-{numbers[BATCH // 2]}"
            hold.touch()
            held = len(shop.written("holding"))
            for number in numbers:
                redis("XADD", "orders", "*", "number", number)
            until(lambda: len(shop.written("holding")) > held, "the watcher holds a message", 300)  # noqa: B023
            victim = inject(fault, three, shop, shop.written("holding")[-1][0])
            hold.unlink()
            if victim is not None:
                victim.start()
                three.wait_ready()

        total = len(FAULTS) * BATCH
        runs = check_one_run_each(shop, range(total))
        until(lambda: redis("XPENDING", "orders", "prime").split()[0] == "0", "each message is acknowledged")
        redelivered = len(shop.written("read")) - total
        assert redelivered >= len(FAULTS) - FAULTS.count("leader")
        print(f"{total} messages, {len(runs)} runs, {redelivered} redeliveries")  # noqa: T201

        for shop.agent in three.up:  # P6
            shop.wait_watcher("ship", "watching")
        shop.end()
