"""The formats between agent, supervisor and watchdog: without a number, and with a number of a later release."""

from __future__ import annotations

import asyncio
import json
import socket
import struct
from pathlib import Path
from typing import Any

import pytest

from agent.leases.watchdog import Watchdog
from executors import supervisor, watchdog, watchdog_processes, watchdog_state
from executors.base import AttemptSpec
from executors.host import boot_id
from executors.process_state import EXIT, FORMAT, RECORD, STOP
from executors.supervisor_client import SupervisorClient
from tests.executors.contract import AT_GATE, in_loop, shell_release, shell_starts
from tests.executors.processes import Processes, left_of, state_of, task_of
from tests.executors.watchdogs import end_of
from tests.framework.waiting import async_until

LATER = json.dumps({"format": FORMAT + 1, "name": ["of another shape"]})


@in_loop
async def test_each_file_of_an_attempt_has_its_format_and_is_read_without_it_too(processes: Processes) -> None:
    async with processes.executor() as executor:
        spec = processes.spec("exec sleep 300")
        started = await executor.start(spec)
        await executor.stop(spec.name, spec.directory, 5)
        outcome = await executor.wait(spec.name, spec.directory)
        for name in (RECORD, STOP, EXIT):
            content = json.loads((state_of(spec) / name).read_text())
            assert content.pop("format") == FORMAT
            (state_of(spec) / name).write_text(json.dumps(content | {"added_later": 1}))
        assert await executor.attach(spec.name, spec.directory) == started
        assert await executor.wait(spec.name, spec.directory) == outcome


@in_loop
async def test_an_attempt_of_a_later_format_goes_on_until_its_release_returns_p3(processes: Processes) -> None:
    spec = processes.spec(AT_GATE)
    async with processes.executor() as executor:
        await executor.start(spec)
        task, record = task_of(spec), (state_of(spec) / RECORD).read_text()
        (state_of(spec) / RECORD).write_text(LATER)
        assert await executor.attach(spec.name, spec.directory) is not None
        assert await executor.list_names({"any": "label"}) == {spec.name}
        waiting = asyncio.create_task(executor.wait(spec.name, spec.directory))
        await async_until(lambda: RECORD in executor.trouble_with(spec.name))
        fenced = watchdog_processes.work_of(end_of(executor, spec), watchdog_processes.list_processes(), boot_id())
        assert task in [process.pid for process in fenced]
        await shell_release(spec)
        await async_until((state_of(spec) / EXIT).exists)
        assert not waiting.done()
        waiting.cancel()
    (state_of(spec) / RECORD).write_text(record)
    async with processes.executor() as executor:
        assert (await executor.wait(spec.name, spec.directory)).succeeded
    assert shell_starts(spec) == 1


@in_loop
async def test_an_attempt_of_a_later_format_can_be_stopped_and_removed(processes: Processes) -> None:
    async with processes.executor() as executor:
        spec = processes.spec(AT_GATE)
        await executor.start(spec)
        for name in (RECORD, EXIT):
            (state_of(spec) / name).write_text(LATER)
        waiting = asyncio.create_task(executor.wait(spec.name, spec.directory))
        await async_until(lambda: executor.trouble_with(spec.name))
        await executor.stop(spec.name, spec.directory, 5)
        assert left_of(spec) == []
        assert (await waiting).reason == "agent_lost"
        assert await executor.wait(spec.name, spec.directory) == await waiting
        assert executor.trouble_with(spec.name) == ""
        await executor.remove(spec.name, spec.directory)


def order(spec: AttemptSpec, **more: object) -> bytes:
    """An order as agents of 0.4.0 send it."""
    fields = {
        "name": spec.name,
        "state": str(state_of(spec)),
        "limit_us": 2**60,
        "directory": str(spec.directory),
        "log_directory": str(spec.log_directory),
        "command": spec.command,
        "environment": dict(spec.environment),
        "labels": {},
        "memory_bytes": None,
        "not_after_s": float("inf"),
        "stop_grace_s": 1,
        "log_limit_bytes": 2**20,
        "root": str(spec.directory.parents[2]),
        "user": None,
        "cgroups": None,
    }
    body = json.dumps(fields | more).encode()
    return struct.pack("!I", len(body)) + body


@in_loop
async def test_a_supervisor_takes_an_order_without_a_number_and_starts_none_that_it_cannot_read(
    processes: Processes,
) -> None:
    spec, client = processes.spec(""), SupervisorClient()
    for more in ({"format": 2}, {"format": "one"}, {"sandbox": True}):
        assert (await client.ask(order(spec, **more))).startswith(supervisor.UNABLE)
        assert not state_of(spec).exists()
    assert await client.ask(order(spec)) == supervisor.DECIDED
    await client.close()
    async with processes.executor() as executor:
        assert (await executor.wait(spec.name, spec.directory)).succeeded
    assert shell_starts(spec) == 1


@pytest.mark.parametrize("head", [{}, {"format": watchdog_state.FORMAT + 1}])
def test_a_watchdog_keeps_the_lease_and_the_guards_of_any_format_p3(tmp_path: Path, head: dict[str, int]) -> None:
    lines = [
        {"boot_id": "boot", **head},
        {"do": "renew", "until_s": 10.5, "epoch": 3, "stop_s": 2.0, "added_later": 1},
        {"do": "added_later"},
        {"do": "guard", "name": "a", "epoch": 3, "waits": False, "end": {"kind": "agent"}, "added_later": 1},
    ]
    path = tmp_path / watchdog_state.FILE
    path.write_text("".join(f"{json.dumps(line)}\n" for line in lines))
    file = watchdog_state.StateFile(tmp_path, "boot")
    file.close()
    assert [[guard.name for guard in file.watched.due(now_s)] for now_s in (10, 11)] == [[], ["a"]]
    assert json.loads(path.read_text().splitlines()[0])["format"] == watchdog_state.FORMAT


@pytest.mark.parametrize("version", [{}, {"version": watchdog.VERSION + 1}])
@in_loop
async def test_an_agent_replaces_a_watchdog_of_another_format(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, version: dict[str, int]
) -> None:
    received: list[dict[str, Any]] = []

    async def other_release(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        received.append(json.loads(await reader.readline()))
        writer.write(json.dumps({"n": 0, "ok": True, **version}).encode() + b"\n")
        received.append(json.loads(await reader.readline()))
        server.close()
        writer.close()

    monkeypatch.chdir(tmp_path)  # a socket's path is short
    listener = socket.socket(socket.AF_UNIX)
    listener.bind(watchdog.SOCKET)
    server = await asyncio.start_unix_server(other_release, sock=listener)
    client = Watchdog(tmp_path)
    running = asyncio.create_task(client.run_forever())
    await async_until(lambda: client.ready)
    running.cancel()
    await asyncio.wait({running})
    assert received == [{"n": 0, "do": "hello", "version": watchdog.VERSION}, {"do": "retire"}]
