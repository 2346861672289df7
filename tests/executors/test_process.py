"""What local processes do beyond the contract: supervisors that outlive everything, and what happens if they do not."""

from __future__ import annotations

import asyncio
import json
import os
import pwd
import resource
import shutil
import signal
import subprocess
import sys
import time
from dataclasses import replace
from pathlib import Path

import pytest

from executors import procfs, supervisor_client
from executors.base import AttemptSpec, LogLine, Stream
from executors.errors import DiskFull, EngineUnreachable, ExecutorError, StartRefused, StateLost, Unsettled
from executors.host import boot_id
from executors.log_segments import Gap, read
from executors.process import ProcessExecutor, create
from executors.process_state import EXIT, RECORD, STOP, write_json
from prime._contract import STOPPED
from tests.executors.contract import (
    AT_GATE,
    Work,
    attempts_root,
    content,
    in_loop,
    lines_of,
    run,
    shell_release,
    shell_spec,
    shell_starts,
    until_seen,
)
from tests.executors.processes import Processes, left_of, record_of, state_of, supervisor_of, task_of
from tests.framework.freezing import freeze
from tests.framework.small_disk import fill, small_disk
from tests.framework.waiting import until

pytestmark = pytest.mark.system


ROOT = Path(__file__).parents[2]


def supervisor_pid(spec: AttemptSpec) -> int:
    return record_of(spec).pid


async def until_written(path: Path) -> None:
    """Return once the file is there. It is another process's: nobody could tell us."""
    while not path.exists():  # noqa: ASYNC110  as said
        await asyncio.sleep(0)


async def until_ended(pid: int) -> None:
    """Return once that process has ended."""
    async with asyncio.timeout(10):
        while procfs.start_ticks(pid) is not None:  # noqa: ASYNC110  it may be no child of ours
            await asyncio.sleep(0.01)


def a_stranger() -> subprocess.Popen[bytes]:
    """A process that is no attempt's."""
    return subprocess.Popen(["sleep", "1000"])


async def output(executor: ProcessExecutor, spec: AttemptSpec, stream: Stream = Stream.STDOUT) -> str:
    return content(await lines_of(executor, spec), stream).decode()


class TestTheTask:
    @in_loop
    async def test_a_signal_is_128_and_its_number(self, processes: Processes) -> None:
        async with processes.executor() as executor:
            outcome = await run(executor, processes.spec("kill -SEGV $$"))
            assert (outcome.exit_code, outcome.reason, outcome.message) == (139, "exit_code", "ended by SIGSEGV")

    @in_loop
    async def test_it_works_in_its_directory_with_a_plain_environment(self, processes: Processes) -> None:
        async with processes.executor() as executor:
            spec = replace(processes.spec(""), command=("env",), environment={"A": "b", "JOB_DIR": "/data"})
            await run(executor, spec)
            seen = dict(line.split("=", 1) for line in (await output(executor, spec)).splitlines())
            assert set(seen) == {"A", "JOB_DIR", "PATH", "HOME", "LANG", "USER", "LOGNAME"}
            assert seen["USER"] == seen["LOGNAME"] == pwd.getpwuid(os.geteuid()).pw_name
            assert seen["JOB_DIR"] == str(spec.directory)
            spec = replace(processes.spec(""), command=("pwd",))
            await run(executor, spec)
            assert await output(executor, spec) == f"{spec.directory}\n"

    @in_loop
    async def test_it_gets_the_variables_of_its_executor_unless_its_spec_has_them(self, processes: Processes) -> None:
        passed = {"PATH": "/opt/bin:/bin", "A": "agent", "B": "an\udcffagent"}
        async with ProcessExecutor(processes.root / "attempts", environment=passed) as executor:
            spec = replace(processes.spec('echo "$A ${B%%[!a-z]*} $PATH"'), environment={"A": "job"})
            await run(executor, spec)
            folders = "/opt/bin:/bin:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin"
            assert await output(executor, spec) == f"job an {folders}\n"
            stored = [file.read_bytes() for file in state_of(spec).iterdir() if file.is_file()]
            assert stored
            assert not any(b"/opt/bin" in content for content in stored)

    @in_loop
    async def test_it_leads_a_session_with_plain_signals_and_three_open_files(self, processes: Processes) -> None:
        script = (
            "import os, signal; print(os.getsid(0) == os.getpgid(0) == os.getpid());"
            "print(sorted(os.listdir('/proc/self/fd')) == ['0', '1', '2', '3']);"
            "status = open('/proc/self/status').read();"
            "print([hex(int(line.split()[1], 16) & ~(0b11 << 31))"
            " for line in status.splitlines() if line[:6] in ('SigBlk', 'SigIgn')]);"
            "print(oct(os.umask(0)))"
        )
        # PYTHON's own start ignores SIGPIPE (13) and SIGXFSZ (25): these bits are its, not ours. 32 and 33 are the C
        # library's, which no program may set, and which a starter such as make may have left ignored.
        async with processes.executor() as executor:
            spec = replace(processes.spec(""), command=(sys.executable, "-I", "-S", "-c", script))
            await run(executor, spec)
            assert (await output(executor, spec)).splitlines() == [
                "True",
                "True",
                "['0x0', '0x1001000']",
                "0o22",
            ]

    @pytest.mark.parametrize("script", ["sleep 300 & sleep 301 &", "tail -f /dev/null &"])
    @in_loop
    async def test_known_helpers_that_it_leaves_behind_are_not_reported(
        self, processes: Processes, script: str
    ) -> None:
        async with processes.executor() as executor:
            outcome = await run(executor, processes.spec(script))
            assert outcome.succeeded
            assert (outcome.message, "killed_processes" in outcome.facts) == ("", False)

    @in_loop
    async def test_an_entrypoint_stands_before_the_command(self, processes: Processes) -> None:
        async with processes.executor() as executor:
            spec = replace(processes.spec(""), entrypoint=("echo", "-n"), command=("hello",))
            await run(executor, spec)
            assert await output(executor, spec) == "hello"

    @pytest.mark.parametrize(
        ("command", "named"),
        [
            ((), "prime-test"),
            (("no-such-command",), "no-such-command.*PATH=/usr/local/sbin"),
            (("/etc/passwd",), "/etc/passwd.*Permission denied"),
            (("./missing",), r"\./missing.*No such file"),
        ],
    )
    @in_loop
    async def test_a_command_that_cannot_be_run_says_why(
        self, processes: Processes, command: tuple[str, ...], named: str
    ) -> None:
        """P11: the start says it, and so does the end if the agent died in between."""
        async with processes.executor() as executor:
            spec = replace(processes.spec(""), command=command)
            for _ in range(2):
                with pytest.raises(ExecutorError, match=named):
                    await executor.start(spec)
            if command:
                assert await executor.attach(spec.name, spec.directory) is not None
                outcome = await executor.wait(spec.name, spec.directory)
                assert (outcome.exit_code, outcome.reason) == (None, "executor_error")

    @in_loop
    async def test_a_directory_that_does_not_exist_says_so(self, processes: Processes) -> None:
        async with processes.executor() as executor:
            spec = processes.spec("")
            shutil.rmtree(spec.directory)
            with pytest.raises(ExecutorError, match=str(spec.directory)):
                await executor.start(spec)

    @in_loop
    async def test_secrets_are_in_no_process_arguments(self, processes: Processes) -> None:
        """P8: the environment goes over a socket, and is in no file of ours and no argument."""
        secret = "s3cr3t-of-this-test"
        async with processes.executor() as executor:
            spec = processes.spec(f"echo ready\n{AT_GATE}")
            spec = replace(spec, environment={**spec.environment, "PASSWORD": secret})
            await executor.start(spec)
            await until_seen(executor, spec, b"ready")
            arguments = []
            for process in Path("/proc").glob("[0-9]*"):
                try:
                    arguments.append((process / "cmdline").read_bytes())
                except FileNotFoundError, ProcessLookupError:
                    continue  # it has ended since it was listed
            assert not any(secret.encode() in argument for argument in arguments)
            assert not any(secret in file.read_text() for file in state_of(spec).iterdir() if file.is_file())
            assert state_of(spec).stat().st_mode & 0o077 == 0
            await shell_release(spec)
            await executor.wait(spec.name, spec.directory)

    @in_loop
    async def test_output_that_cannot_be_kept_stops_neither_the_task_nor_its_end(self, processes: Processes) -> None:
        """P9: no room for the log. What was lost is counted."""
        async with processes.executor() as executor:
            spec = processes.spec(f"echo ready\n{AT_GATE}seq 300000")
            spec = replace(spec, log_limit_bytes=1024 * 1024)
            await executor.start(spec)
            await until_seen(executor, spec, b"ready")
            shutil.rmtree(spec.log_directory)
            await shell_release(spec)
            outcome = await executor.wait(spec.name, spec.directory)
            assert outcome.succeeded
            assert int(outcome.facts["log_bytes_dropped"]) > 1_000_000
            assert "No such file" in outcome.facts["log_error"]
            assert outcome.facts["log_error"] in outcome.message

    @in_loop
    async def test_a_log_that_has_room_again_shows_a_gap(self, processes: Processes) -> None:
        async with processes.executor() as executor:
            # Two streams, as what is written to one may be read with what was written before.
            spec = processes.spec(f'echo ready\n{AT_GATE}seq 100000 >&2; read -r _ < "$JOB_DIR/in/other"; echo last')
            os.mkfifo(spec.directory / "in" / "other")
            await executor.start(spec)
            await until_seen(executor, spec, b"ready")
            # The kernel's own refusal, of the supervisor alone: files no longer than a page, as on a full disk.
            resource.prlimit(supervisor_pid(spec), resource.RLIMIT_FSIZE, (4096, resource.RLIM_INFINITY))
            await shell_release(spec)
            await asyncio.to_thread((spec.directory / "in" / "other").write_text, "go\n")
            outcome = await executor.wait(spec.name, spec.directory)
            records = list(read(spec.log_directory))
            assert outcome.succeeded
            assert int(outcome.facts["log_bytes_dropped"]) > 0
            assert any(isinstance(record, Gap) for record in records)
            assert [record.data for record in records if isinstance(record, LogLine)][-1] == b"last"


class TestAFullDisk:
    @in_loop
    async def test_a_start_that_finds_no_room_has_begun_nothing_and_can_be_made_again(self, tmp_path: Path) -> None:
        with small_disk(tmp_path / "disk", 4) as disk:
            spec = shell_spec(disk, "prime-full", Work("echo done"))
            async with create({"attempts_root": str(attempts_root(spec))}) as executor:
                ballast = fill(disk)
                for _ in range(2):
                    with pytest.raises(DiskFull):
                        await executor.start(spec)
                    assert await executor.attach(spec.name, spec.directory) is None
                assert shell_starts(spec) == 0
                ballast.unlink()
                assert (await run(executor, spec)).succeeded
                assert shell_starts(spec) == 1

    @in_loop
    async def test_a_stop_leaves_a_supervisor_alone_that_waits_for_room_to_record_an_end(
        self, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
    ) -> None:
        monkeypatch.setattr("executors.process._STOP_SLACK_S", 0.2)
        with small_disk(tmp_path / "disk", 4) as disk:
            spec = shell_spec(disk, "prime-full", Work(AT_GATE))
            async with create({"attempts_root": str(attempts_root(spec))}) as executor:
                await executor.start(spec)
                task = task_of(spec)
                ballast = fill(disk)
                await shell_release(spec)
                while procfs.start_ticks(task) is not None:  # noqa: ASYNC110  another process's end
                    await asyncio.sleep(0)
                with pytest.raises(Unsettled):
                    await executor.stop(spec.name, spec.directory, 0)
                ballast.unlink()
                outcome = await executor.wait(spec.name, spec.directory)
                assert (outcome.exit_code, outcome.reason, outcome.stopped) == (0, None, False)


class TestStops:
    @in_loop
    async def test_only_a_stop_that_meets_running_work_is_said_to_have_reached_it(self, processes: Processes) -> None:
        async with processes.executor() as executor:
            ended = processes.spec("exit 3")
            running = processes.spec("trap 'exit 0' TERM; echo ready; while :; do sleep 0.02; done")
            for spec in (ended, running):
                await executor.start(spec)
            await executor.wait(ended.name, ended.directory)
            await until_seen(executor, running, b"ready")
            await executor.stop(ended.name, ended.directory, 5)
            await executor.stop(running.name, running.directory, 5)
            outcomes = [await executor.wait(one.name, one.directory) for one in (ended, running)]
            assert [(one.exit_code, one.stopped) for one in outcomes] == [(3, False), (0, True)]

    @in_loop
    async def test_what_was_stopped_before_its_start_never_starts(self, processes: Processes) -> None:
        """P3: a start that is still on its way when the stop returns comes too late."""
        async with processes.executor() as executor:
            spec = processes.spec("")
            await executor.stop(spec.name, spec.directory, 1)
            for _ in range(2):
                with pytest.raises(StartRefused):
                    await executor.start(spec)
            assert await executor.attach(spec.name, spec.directory) is None
            assert (await executor.wait(spec.name, spec.directory)).started_at_ms is None
            assert shell_starts(spec) == 0

    @in_loop
    async def test_a_stop_that_meets_a_start_leaves_nothing_running(self, processes: Processes) -> None:
        """P3: whichever is first, after the stop there is no process, and none comes."""
        async with processes.executor() as executor:
            for _ in range(20):
                spec = processes.spec("while :; do sleep 0.05; done")
                starting = asyncio.create_task(executor.start(spec))
                await executor.stop(spec.name, spec.directory, 0)
                await asyncio.wait({starting})
                refused = isinstance(starting.exception(), StartRefused)
                assert refused or starting.exception() is None
                outcome = await asyncio.wait_for(executor.wait(spec.name, spec.directory), 5)
                assert outcome.exit_code is None if refused else outcome.exit_code in (137, 143)
                assert left_of(spec) == []

    @in_loop
    async def test_the_grace_is_for_the_children_too(self, processes: Processes) -> None:
        """A shell dies of SIGTERM at once; the program that it ran may still clean up."""
        child = "trap 'sleep 0.3; echo cleaned; exit' TERM; echo ready; while :; do sleep 0.02; done"
        async with processes.executor() as executor:
            spec = processes.spec(f'sh -c "{child}"; echo not reached')
            await executor.start(spec)
            await until_seen(executor, spec, b"ready")
            await executor.stop(spec.name, spec.directory, 30)
            assert await output(executor, spec) == "ready\ncleaned\n"
            assert (await executor.wait(spec.name, spec.directory)).exit_code == 143

    @in_loop
    async def test_a_second_stop_can_shorten_the_grace(self, processes: Processes) -> None:
        async with processes.executor() as executor:
            spec = processes.spec("trap '' TERM\necho ready\nwhile :; do sleep 0.05; done")
            await executor.start(spec)
            await until_seen(executor, spec, b"ready")
            first = asyncio.create_task(executor.stop(spec.name, spec.directory, 1000))
            await until_written(state_of(spec) / STOP)
            await asyncio.wait_for(executor.stop(spec.name, spec.directory, 0), 10)
            await first
            assert (await executor.wait(spec.name, spec.directory)).exit_code == 137

    @in_loop
    async def test_running_work_cannot_be_removed(self, processes: Processes) -> None:
        async with processes.executor() as executor:
            spec = processes.spec(AT_GATE)
            await executor.start(spec)
            with pytest.raises(ExecutorError, match=spec.name):
                await executor.remove(spec.name, spec.directory)
            await executor.stop(spec.name, spec.directory, 5)
            await executor.remove(spec.name, spec.directory)
            assert not state_of(spec).exists()


class TestDeaths:
    @in_loop
    async def test_a_supervisor_that_dies_takes_its_work_with_it_and_the_next_start_has_a_new_one(
        self, processes: Processes
    ) -> None:
        """P3: all its attempts are known to have ended."""
        async with processes.executor() as executor:
            lost = [processes.spec(AT_GATE) for _ in range(3)]
            later = processes.spec(AT_GATE)
            for spec in lost:
                await executor.start(spec)
            assert {supervisor_pid(spec) for spec in lost} == {supervisor_of(os.getpid())}
            os.kill(supervisor_pid(lost[0]), signal.SIGKILL)  # it may still be dying, and take the order with it
            await executor.start(later)
            assert supervisor_pid(later) != supervisor_pid(lost[0])
            for spec in lost:
                assert (await executor.wait(spec.name, spec.directory)).reason == "agent_lost"
                assert left_of(spec) == []
            await shell_release(later)
            assert (await executor.wait(later.name, later.directory)).succeeded
            assert shell_starts(later) == 1

    @in_loop
    async def test_a_supervisor_without_work_ends_with_its_executor(self, processes: Processes) -> None:
        async with processes.executor() as executor:
            await run(executor, processes.spec(""))
            pid = supervisor_of(os.getpid())
            assert pid is not None
        await until_ended(pid)

    @in_loop
    async def test_a_supervisor_that_is_stuck_is_replaced_and_never_starts_what_it_was_ordered(
        self, processes: Processes
    ) -> None:
        """P3: it finds the order when it goes on, though the attempt has run elsewhere and was removed since."""
        async with processes.executor() as executor:
            running = processes.spec(AT_GATE)
            await executor.start(running)
            pid = supervisor_pid(running)
            freeze(pid)
            executor.start_window_s = 0.2
            spec = processes.spec("")
            with pytest.raises(EngineUnreachable, match=r"0\.2 s"):
                await executor.start(spec)
            assert await executor.attach(spec.name, spec.directory) is None
            executor.start_window_s = 10
            assert (await run(executor, spec)).succeeded
            await executor.remove(spec.name, spec.directory)
            os.kill(pid, signal.SIGCONT)
            await shell_release(running)
            assert (await executor.wait(running.name, running.directory)).succeeded
            await until_ended(pid)
            assert shell_starts(spec) == 1

    @in_loop
    async def test_a_supervisor_that_is_stuck_takes_no_order_for_ever_and_does_not_hold_up_the_end(
        self, monkeypatch: pytest.MonkeyPatch
    ) -> None:
        monkeypatch.setattr(supervisor_client, "CLOSE_S", 0.2)
        client = supervisor_client.SupervisorClient()
        asked = [asyncio.ensure_future(client.ask(b"no order"))]
        await asyncio.sleep(0)  # it has begun
        pid = until(lambda: supervisor_of(os.getpid()))  # a new process has no arguments for a moment
        try:
            freeze(pid)
            asked += [asyncio.ensure_future(client.ask(b"no order")) for _ in range(500)]  # a queue is not as long
            done, waiting = await asyncio.wait(asked, timeout=10, return_when=asyncio.FIRST_EXCEPTION)
            assert waiting
            assert {type(one.exception()) for one in done} == {EngineUnreachable}
            for one in waiting:
                one.cancel()
            await asyncio.wait(waiting)
            await asyncio.wait_for(client.close(), 5)
        finally:
            os.kill(pid, signal.SIGKILL)

    @in_loop
    async def test_a_full_supervisor_is_followed_by_another(self, processes: Processes) -> None:
        """P12: each has a bound of attempts."""
        async with processes.executor() as executor:
            specs = [processes.spec(AT_GATE) for _ in range(103)]
            await asyncio.gather(*map(executor.start, specs))
            assert len({supervisor_pid(spec) for spec in specs}) == 2
            for spec in specs:
                await shell_release(spec)
            outcomes = await asyncio.gather(*(executor.wait(spec.name, spec.directory) for spec in specs))
            assert all(outcome.succeeded for outcome in outcomes)

    @in_loop
    async def test_an_attempt_whose_supervisor_is_killed_is_lost_and_nothing_of_it_is_left(
        self, processes: Processes
    ) -> None:
        """P3: and all that ask are told the same."""
        loop = "while :; do sleep 0.02; done"
        async with processes.executor() as executor:
            spec = processes.spec(f'setsid sh -c "{loop}" &\n(setsid sh -c "{loop}" &)\necho ready\n{AT_GATE}')
            await executor.start(spec)
            await until_seen(executor, spec, b"ready")
            waiting = [asyncio.create_task(executor.wait(spec.name, spec.directory)) for _ in range(2)]
            await asyncio.sleep(0)
            os.kill(supervisor_pid(spec), signal.SIGKILL)
            outcomes = [await one for one in waiting]
            assert left_of(spec) == []
        async with processes.executor() as executor:
            outcomes.append(await executor.wait(spec.name, spec.directory))
            await executor.stop(spec.name, spec.directory, 1)
            assert [(outcome.exit_code, outcome.reason) for outcome in outcomes] == [(None, "agent_lost")] * 3
            assert [outcome.facts["lost"] for outcome in outcomes] == ["abruptly"] * 3
            assert await executor.start(spec) == await executor.attach(spec.name, spec.directory)
            assert shell_starts(spec) == 1

    @pytest.mark.parametrize("is_found_running", [False, True])
    @in_loop
    async def test_an_attempt_that_dies_after_an_orderly_stop_of_its_agent_is_not_lost_abruptly(
        self, processes: Processes, is_found_running: bool
    ) -> None:
        async with processes.executor() as executor:
            spec = processes.spec(f"echo ready\n{AT_GATE}")
            await executor.start(spec)
            await until_seen(executor, spec, b"ready")
        supervisor = supervisor_pid(spec)
        async with processes.executor() as executor:
            waiting = [asyncio.create_task(executor.wait(spec.name, spec.directory))] if is_found_running else []
            await asyncio.sleep(0)
            os.kill(supervisor, signal.SIGKILL)
            await asyncio.to_thread(until, lambda: procfs.start_ticks(supervisor) is None, "the supervisor has died")
            await asyncio.gather(*waiting)
            outcome = await executor.wait(spec.name, spec.directory)
        assert (outcome.reason, "lost" in outcome.facts) == ("agent_lost", is_found_running)

    @in_loop
    async def test_a_task_without_its_environment_ends_as_soon_as_the_agent_sees_its_supervisor_dead(
        self, processes: Processes
    ) -> None:
        async with processes.executor() as executor:
            spec = processes.spec("exec env -i sh -c 'echo ready; exec sleep 1000'")
            await executor.start(spec)
            await until_seen(executor, spec, b"ready")
            assert os.getsid(supervisor_pid(spec)) == supervisor_pid(spec), (
                "no signal to the agent's session reaches it"
            )
            task = task_of(spec)
            os.kill(supervisor_pid(spec), signal.SIGKILL)
            assert (await executor.wait(spec.name, spec.directory)).reason == "agent_lost"
            assert procfs.start_ticks(task) is None

    @in_loop
    async def test_a_stuck_supervisor_does_not_save_its_work(
        self, processes: Processes, monkeypatch: pytest.MonkeyPatch
    ) -> None:
        """P3: a stop ends the work also if the supervisor cannot."""
        monkeypatch.setattr("executors.process._STOP_SLACK_S", 0.2)
        async with processes.executor() as executor:
            spec, other = processes.spec(f"echo ready\n{AT_GATE}"), processes.spec(AT_GATE)
            for one in (spec, other):
                await executor.start(one)
            await until_seen(executor, spec, b"ready")
            waiting = asyncio.create_task(executor.wait(spec.name, spec.directory))
            await asyncio.sleep(0)
            freeze(supervisor_pid(spec))
            try:
                await executor.stop(spec.name, spec.directory, 0)
                assert left_of(spec) == []
                assert (await waiting).reason == "agent_lost"
            finally:
                os.kill(supervisor_pid(spec), signal.SIGCONT)
            await shell_release(other)
            assert (await executor.wait(other.name, other.directory)).succeeded
            assert await executor.wait(spec.name, spec.directory) == await waiting

    @pytest.mark.parametrize("change", [{"boot_id": "another"}, {"start_ticks": 1}, {"pid": 2**22 + 1}])
    @in_loop
    async def test_a_process_that_took_over_the_number_is_not_taken_for_the_supervisor(
        self, processes: Processes, change: dict[str, object]
    ) -> None:
        """Nothing is sent to it, and it is not waited for."""
        async with processes.executor() as executor:
            spec = processes.spec("")
            with a_stranger() as stranger:
                record = {
                    "name": spec.name,
                    "labels": {},
                    "directory": str(spec.directory),
                    "log_directory": str(spec.log_directory),
                    "pid": stranger.pid,
                    "start_ticks": procfs.start_ticks(stranger.pid),
                    "task_pid": stranger.pid,
                    "task_start_ticks": 1,
                    "limit_us": 2**61,
                    "boot_id": boot_id(),
                    "started_at_ms": 1,
                }
                state_of(spec).mkdir()
                write_json(state_of(spec) / RECORD, record | change)
                await executor.stop(spec.name, spec.directory, 1)
                assert (await executor.wait(spec.name, spec.directory)).reason == "agent_lost"
                assert stranger.poll() is None
                stranger.kill()

    def test_an_agent_killed_in_the_middle_finds_its_work_and_every_line_of_it(self, processes: Processes) -> None:
        """P3: a real process hosts the executor, and is killed while its task runs."""
        spec = processes.spec(f"seq 1000; echo ready\n{AT_GATE}seq 1001 2000; echo err >&2; exit 6")
        agent = f"""
import asyncio, signal
from pathlib import Path
from executors.base import AttemptSpec
from executors.process import ProcessExecutor

async def main():
    executor = ProcessExecutor(Path({str(processes.root / "attempts")!r}))
    directory = Path({str(spec.directory)!r})
    spec = AttemptSpec({spec.name!r}, directory, Path({str(spec.log_directory)!r}), command={spec.command!r})
    await executor.start(spec)
    async for line in executor.logs(spec.name, directory, follow=True):
        if line.data == b"ready":
            print("ready", flush=True)

asyncio.run(main())
"""
        with subprocess.Popen([sys.executable, "-c", agent], cwd=ROOT, stdout=subprocess.PIPE, text=True) as hosting:
            assert hosting.stdout is not None
            assert hosting.stdout.readline() == "ready\n"
            server = supervisor_of(hosting.pid)
            assert server is not None
            hosting.send_signal(signal.SIGKILL)

        async def after() -> None:
            async with processes.executor() as executor:
                found = await executor.attach(spec.name, spec.directory)
                assert found is not None
                assert (await executor.start(spec)) == found
                waiting = asyncio.create_task(executor.wait(spec.name, spec.directory))
                await shell_release(spec)
                assert (await waiting).exit_code == 6
                lines = await lines_of(executor, spec)
                numbers = content(lines, Stream.STDOUT).decode().replace("ready\n", "").split()
                assert numbers == [str(number) for number in range(1, 2001)]
                assert content(lines, Stream.STDERR) == b"err\n"
                assert supervisor_of(os.getpid()) is None, "the start found the attempt on disk"

        asyncio.run(asyncio.wait_for(after(), 60))
        assert shell_starts(spec) == 1
        end_s = time.monotonic() + 10
        while procfs.start_ticks(server) is not None:  # it ends by itself once its agent is gone
            assert time.monotonic() < end_s
            os.sched_yield()

    @in_loop
    async def test_starts_by_two_agents_at_once_are_one_start(self, processes: Processes) -> None:
        """P3: an old agent's request may still be on its way when the new one asks."""
        async with processes.executor() as old, processes.executor() as new:
            for _ in range(5):
                spec = processes.spec(AT_GATE)
                started = await asyncio.gather(*(one.start(spec) for one in (old, new) * 3))
                assert len({one.facts["pid"] for one in started}) == 1
                await shell_release(spec)
                assert (await new.wait(spec.name, spec.directory)).succeeded
                assert shell_starts(spec) == 1

    @in_loop
    async def test_a_start_whose_agent_leaves_before_the_answer_goes_on(self, processes: Processes) -> None:
        async with processes.executor() as executor:
            spec = processes.spec(AT_GATE)
            starting = asyncio.create_task(executor.start(spec))
            await until_written(state_of(spec) / RECORD)
            starting.cancel()
            await asyncio.wait({starting})
            assert await executor.attach(spec.name, spec.directory) is not None
            await shell_release(spec)
            assert (await executor.wait(spec.name, spec.directory)).succeeded


class TestState:
    @in_loop
    async def test_damaged_state_is_an_error_and_not_an_absence(self, processes: Processes) -> None:
        """P9: a damaged record never reads as "has not started"."""
        async with processes.executor() as executor:
            spec = processes.spec("")
            await run(executor, spec)
            for file in (EXIT, RECORD):
                path = state_of(spec) / file
                path.write_text(path.read_text()[:10])
                with pytest.raises(StateLost, match=file):
                    await executor.attach(spec.name, spec.directory)
                path.unlink()

    @in_loop
    async def test_what_was_never_started_cannot_be_waited_for(self, processes: Processes) -> None:
        async with processes.executor() as executor:
            spec = processes.spec("")
            with pytest.raises(StateLost, match=spec.name):
                await executor.wait(spec.name, spec.directory)
            with pytest.raises(StateLost, match=spec.name):
                await lines_of(executor, spec)

    @in_loop
    async def test_the_records_are_readable_by_people(self, processes: Processes) -> None:
        async with processes.executor() as executor:
            spec = processes.spec("exit 2")
            await run(executor, spec)
            end = json.loads((state_of(spec) / EXIT).read_text())
            assert (end["name"], end["exit_code"], end["reason"], end["refused"]) == (spec.name, 2, "exit_code", False)
            assert record_of(spec).boot_id == boot_id()

    @in_loop
    async def test_an_order_that_is_too_big_is_refused(self, processes: Processes) -> None:
        """P12."""
        async with processes.executor() as executor:
            spec = replace(processes.spec(""), environment={"BIG": "x" * (17 * 1024 * 1024)})
            with pytest.raises(ExecutorError, match=str(16 * 1024 * 1024)):
                await executor.start(spec)

    def test_the_root_has_to_be_configured(self) -> None:
        with pytest.raises(ExecutorError, match="attempts_root"):
            create({})


STOPPED_FUNCTION = """
import ctypes, pathlib, signal, time
from prime._stop import Stoppable

with Stoppable(pathlib.Path.cwd()):
    try:
        {work}
    finally:
        time.sleep(2)
        print("cleaned up")
"""
HOLDS_THE_GIL = """ctypes.PyDLL(None).system(b"trap '' TERM; echo ready; sleep {seconds}")"""


@pytest.mark.parametrize(
    ("work", "cleans_up"),
    [
        pytest.param(HOLDS_THE_GIL.format(seconds=40), False, id="stuck"),
        pytest.param("signal.signal(15, print); " + HOLDS_THE_GIL.format(seconds=1), True, id="own handler"),
        pytest.param("print('ready', flush=True); time.sleep(40)", True, id="reacts"),
    ],
)
@in_loop
async def test_a_function_loses_its_grace_only_if_it_cannot_react(processes, work, cleans_up):
    async with processes.executor() as executor:
        spec = replace(processes.spec(""), command=(sys.executable, "-c", STOPPED_FUNCTION.format(work=work)))
        await executor.start(spec)
        await until_seen(executor, spec, b"ready")
        await executor.stop(spec.name, spec.directory, 100)
        await executor.wait(spec.name, spec.directory)
        assert ("cleaned up" in await output(executor, spec)) == cleans_up


@pytest.mark.parametrize("is_folder_writable", [True, False])
def test_the_watch_of_a_stop_ends_a_blocked_function_and_has_no_file_in_out(tmp_path, is_folder_writable):
    (tmp_path / "out").mkdir()
    if not is_folder_writable:  # as in a container; permissions would not stop root
        (tmp_path / ".unhandled-stop").mkdir()
    blocks = """ctypes.CDLL(None).system(b"kill $PPID; exec cat")"""
    program = STOPPED_FUNCTION.format(work=f"print(list(pathlib.Path('out').iterdir()), flush=True); {blocks}")
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen([sys.executable, "-c", program], cwd=tmp_path, **pipes) as function:
        assert function.wait() == STOPPED
        assert function.communicate()[0] == b"[]\n"
    assert list((tmp_path / "out").iterdir()) == []
