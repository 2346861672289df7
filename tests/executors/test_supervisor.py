"""One supervisor with several attempts: each is as if it had one of its own."""

from __future__ import annotations

import asyncio
import fcntl
import json
import os
import signal
import socket
from dataclasses import replace

from executors import procfs
from executors.base import AttemptSpec
from executors.process_state import EXIT, LOCK
from executors.supervisor_client import SupervisorClient
from tests.executors.contract import AT_GATE, in_loop, lines_of, run, shell_release, until_seen
from tests.executors.processes import Processes, record_of, state_of, task_of
from tests.framework.freezing import freeze
from tests.framework.waiting import until

OTHER_LIMIT = "prlimit --rttime=1099511627777"
DAEMON = """({how} /bin/sh -c 'echo $$; exec sleep 301' > "$JOB_DIR/out/pid" &)
while [ ! -s "$JOB_DIR/out/pid" ]; do sleep 0.02; done"""
DIES = "echo ready; while :; do sleep 0.05 & wait; done"
TRAPS = f"trap 'exit 0' TERM; {DIES}"


def daemon_of(spec: AttemptSpec) -> int:
    return int((spec.directory / "out" / "pid").read_text())


def runs(pid: int) -> bool:
    return procfs.start_ticks(pid) is not None


@in_loop
async def test_the_daemons_of_a_task_end_with_it_and_those_of_others_go_on(processes: Processes) -> None:
    """By any mark that they have kept: the limit, the environment, or the session."""
    async with processes.executor() as executor:
        hows = ("env -i setsid", f"setsid {OTHER_LIMIT}", f"env -i {OTHER_LIMIT}")
        specs = [processes.spec(f"{DAEMON.format(how=how)}\necho ready\n{AT_GATE}") for how in hows]
        for spec in specs:
            await executor.start(spec)
        for spec in specs:
            await until_seen(executor, spec, b"ready")
        assert len({record_of(spec).pid for spec in specs}) == 1
        while specs:
            spec = specs.pop()
            await shell_release(spec)
            outcome = await executor.wait(spec.name, spec.directory)
            assert outcome.succeeded
            assert not runs(daemon_of(spec))
            assert all(runs(daemon_of(other)) for other in specs)


@in_loop
async def test_a_daemon_without_any_mark_does_not_outlive_the_supervisors_attempts(processes: Processes) -> None:
    async with processes.executor() as executor:
        spec = processes.spec(f"{DAEMON.format(how=f'env -i setsid {OTHER_LIMIT}')}\necho ready\n{AT_GATE}")
        await executor.start(spec)
        await until_seen(executor, spec, b"ready")
        assert runs(daemon_of(spec))
        await shell_release(spec)
        assert (await executor.wait(spec.name, spec.directory)).succeeded
        assert not runs(daemon_of(spec))


@in_loop
async def test_a_stop_is_for_one_attempt(processes: Processes) -> None:
    async with processes.executor() as executor:
        stopped, other = processes.spec("exec sleep 300"), processes.spec(AT_GATE)
        for spec in (stopped, other):
            await executor.start(spec)
        await executor.stop(stopped.name, stopped.directory, 5)
        assert (await executor.wait(stopped.name, stopped.directory)).exit_code == 143
        await shell_release(other)
        outcome = await executor.wait(other.name, other.directory)
        assert (outcome.succeeded, outcome.stopped) == (True, False)


@in_loop
async def test_sigterm_interrupts_all_attempts_and_later_ones_get_a_new_supervisor(processes: Processes) -> None:
    async with processes.executor() as executor:
        specs = [processes.spec("trap 'exit 5' TERM; echo ready; while :; do sleep 0.02; done") for _ in range(3)]
        for spec in specs:
            await executor.start(spec)
            await until_seen(executor, spec, b"ready")
        os.kill(record_of(specs[0]).pid, signal.SIGTERM)
        outcomes = [await executor.wait(spec.name, spec.directory) for spec in specs]
        assert [(outcome.exit_code, outcome.reason) for outcome in outcomes] == [(None, "agent_lost")] * 3
        assert (await run(executor, processes.spec(""))).succeeded


def shut_down(supervisor: int, tasks: list[int]) -> None:
    """Signal them all as systemd does, but let the supervisor resume only after its tasks have exited."""
    freeze(supervisor)
    os.kill(supervisor, signal.SIGTERM)
    for task in tasks:
        os.killpg(task, signal.SIGTERM)
    until(lambda: not any(map(runs, tasks)), "the tasks have exited")
    os.kill(supervisor, signal.SIGCONT)


@in_loop
async def test_a_shutdown_decides_no_result_even_if_the_tasks_exit_first(processes: Processes) -> None:
    scripts = ["", "exit 3", *([DIES, TRAPS] * 4)]
    specs = [processes.spec(script) for script in scripts]
    async with processes.executor() as executor:
        for spec in specs[:2]:
            await run(executor, spec)
        for spec in specs[2:]:
            await executor.start(spec)
            await until_seen(executor, spec, b"ready")
    shut_down(record_of(specs[-1]).pid, [task_of(spec) for spec in specs[2:]])
    async with processes.executor() as executor:
        outcomes = [await executor.wait(spec.name, spec.directory) for spec in specs]
    lost, may_have_finished = (None, "agent_lost", None), (0, "executor_error", "unknown")
    results = [(outcome.exit_code, outcome.reason, outcome.facts.get("result")) for outcome in outcomes]
    assert results == [(0, None, None), (3, "exit_code", None), *[lost, may_have_finished] * 4]
    assert all(json.loads((state_of(spec) / EXIT).read_text())["stopped"] for spec in specs[2:])  # for older releases


@in_loop
async def test_a_task_that_is_killed_by_its_pid_keeps_its_result(processes: Processes) -> None:
    async with processes.executor() as executor:
        specs = [processes.spec(script) for script in (DIES, TRAPS)]
        for spec in specs:
            await executor.start(spec)
            await until_seen(executor, spec, b"ready")
            os.kill(task_of(spec), signal.SIGTERM)
        outcomes = [await executor.wait(spec.name, spec.directory) for spec in specs]
        assert [(outcome.exit_code, outcome.reason) for outcome in outcomes] == [(143, "exit_code"), (0, None)]


@in_loop
async def test_a_stop_that_came_before_a_shutdown_remains_a_stop(processes: Processes) -> None:
    async with processes.executor() as executor:
        spec = processes.spec("trap 'echo stopping' TERM; echo ready; until [ -e out/go ]; do sleep 0.02 || :; done")
        await executor.start(spec)
        await until_seen(executor, spec, b"ready")
        stopping = asyncio.create_task(executor.stop(spec.name, spec.directory, 300))
        await until_seen(executor, spec, b"stopping")
        os.kill(record_of(spec).pid, signal.SIGTERM)
        (spec.directory / "out" / "go").touch()
        await stopping
        outcome = await executor.wait(spec.name, spec.directory)
        assert (outcome.exit_code, outcome.reason, outcome.stopped) == (0, None, True)


@in_loop
async def test_a_start_that_hangs_and_much_output_do_not_hold_up_others(processes: Processes) -> None:
    async with processes.executor() as executor:
        loud = replace(processes.spec("exec yes"), log_limit_bytes=1024 * 1024)
        await executor.start(loud)
        hanging = processes.spec("")
        state_of(hanging).mkdir()
        lock = os.open(state_of(hanging) / LOCK, os.O_RDWR | os.O_CREAT)
        fcntl.flock(lock, fcntl.LOCK_EX)
        starting = asyncio.create_task(executor.start(hanging))
        for _ in range(10):
            spec = processes.spec("for i in 1 2 3; do echo $i; echo $i >&2; done")
            assert (await asyncio.wait_for(run(executor, spec), 10)).succeeded
            assert [line.data for line in await lines_of(executor, spec)] == [b"1", b"1", b"2", b"2", b"3", b"3"]
        assert not starting.done()
        os.close(lock)
        await starting
        assert (await executor.wait(hanging.name, hanging.directory)).succeeded
        await asyncio.wait_for(executor.stop(loud.name, loud.directory, 1), 10)


@in_loop
async def test_an_order_that_never_ends_does_not_hold_up_others(processes: Processes) -> None:
    async with processes.executor() as executor:
        client = SupervisorClient()
        asked = asyncio.create_task(client.ask(b"\0\0\0\xff{"))
        answers = [await asyncio.wait_for(client.ask(b"\0\0\0\0"), 10) for _ in range(3)]
        assert answers == [b""] * 3
        assert not asked.done()
        asked.cancel()
        await asyncio.wait({asked})
        await asyncio.wait_for(client.close(), 5)
        assert (await run(executor, processes.spec(""))).succeeded


@in_loop
async def test_what_is_no_agent_cannot_confuse_an_attempt(processes: Processes) -> None:
    """Some program of the agent's user that writes to its socket."""
    async with processes.executor() as executor:
        spec = processes.spec(AT_GATE)
        await executor.start(spec)
        folder = os.open(state_of(spec), os.O_PATH)
        for message in (b"", b"stop", b"\xff" * 1000):
            with socket.socket(socket.AF_UNIX, socket.SOCK_SEQPACKET) as sock:
                sock.connect(f"/proc/self/fd/{folder}/socket")
                sock.send(message)
        os.close(folder)
        await shell_release(spec)
        assert (await executor.wait(spec.name, spec.directory)).stopped is False
