"""Warm starts with a server that imports next to nothing: separation, cold starts, and P3 when a process is killed."""

from __future__ import annotations

import asyncio
import gzip
import json
import os
import random
import signal
import sys
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from agent.plugins.programs import fork_server
from executors import procfs
from executors.base import AttemptSpec, Confinement, Resources, Stream, WarmStart
from executors.local import fork_servers
from executors.local.cgroups import PREFIX, CgroupParent
from executors.process import create
from tests.executors.contract import MIB, content, in_loop, lines_of, run, shell_starts, until_seen
from tests.executors.processes import Processes, kill, left_of, record_of, task_of
from tests.executors.watchdogs import Client, end_of, start_watchdog
from tests.framework.waiting import async_until

pytestmark = pytest.mark.system


PROGRAM = Path(__file__).with_name("tiny_server.py")
SAY = "print('warm' if is_server else 'cold')"
STAY = f"{SAY}; import time; time.sleep(600)"


def warm(processes: Processes, work: str = SAY, load: str = "", key: str = "", **own: str) -> AttemptSpec:
    """Return an attempt. Each import adds the pid of its server to the file `servers`."""
    spec = processes.spec("")
    (spec.directory / "in/gate").unlink()
    note = f"with open('{processes.root}/servers', 'a') as file: print(os.getpid(), file=file)\n"
    return replace(
        spec,
        command=(sys.executable, "-S", "-u", str(PROGRAM)),
        environment={"IMPORT": note + load, "WORK": work, **own},
        warm=WarmStart(key, ["WORK", *own], [".secret"]),
    )


def slow(processes: Processes, work: str = SAY) -> AttemptSpec:
    """Return an attempt whose server imports until the file `imported` exists."""
    return warm(processes, work, f"import time\nwhile not os.path.exists('{processes.root}/imported'): time.sleep(.02)")


def servers(processes: Processes) -> list[int]:
    file = processes.root / "servers"
    return [*map(int, file.read_text().split())] if file.exists() else []


def folders(processes: Processes) -> list[Path]:
    return list((processes.root / "attempts-servers").glob("*"))


async def gone(*pids: int) -> None:
    await async_until(lambda: not any(map(procfs.start_ticks, pids)))


async def output_of(executor, spec: AttemptSpec) -> tuple[str, str]:
    """Run an attempt that succeeds, and return its stdout and stderr."""
    outcome, lines = await run(executor, spec), await lines_of(executor, spec)
    assert (outcome.exit_code, shell_starts(spec)) == (0, 1), lines
    return content(lines, Stream.STDOUT).decode().strip(), content(lines, Stream.STDERR).decode().strip()


def test_both_sides_agree() -> None:
    assert (fork_servers.VARIABLE, fork_servers._AGAIN) == (fork_server.VARIABLE, fork_server.AGAIN)


@in_loop
async def test_copies_of_one_server_are_as_separate_as_new_processes(processes: Processes) -> None:
    load = "import json, random; dice, seen = random.Random(), []; had = [*os.environ, *os.listdir('in')]"
    work = """\
seen.append(1)
facts = dict(server=server, seen=seen, had=had, token=os.environ['TOKEN'], folder=sys.path[-1], parent=os.getppid())
facts |= dict(leads=os.getsid(0) == os.getpid(), dice=[dice.random(), random.random()], pid=os.getpid())
facts |= dict(files=sorted(os.listdir('/proc/self/fd')), mark=__import__('resource').getrlimit(15)[0])
print(json.dumps(facts))"""
    specs = [warm(processes, work, load, TOKEN=token) for token in "ab"]
    for spec in specs:
        (spec.directory / "in/.secret").touch()
        (spec.directory / "in/code.py").touch()
    async with processes.executor() as executor:
        found = [json.loads((await output_of(executor, spec))[0]) for spec in specs]
    for spec, facts in zip(specs, found, strict=True):
        assert ([facts["server"]], facts["seen"], facts["leads"]) == (servers(processes), [1], True)
        assert (facts["token"], facts["folder"]) == (spec.environment["TOKEN"], f"{spec.directory}/in")
        assert (facts["parent"], facts["mark"]) == (record_of(spec).pid, record_of(spec).limit_us)
        assert (facts["pid"], facts["files"]) == (task_of(spec), ["0", "1", "2", "3"])  # the last is the listing
        assert {"TOKEN", "WORK", ".secret", "code.py"} & {*facts["had"]} == {"code.py"}
    assert len({*found[0]["dice"], *found[1]["dice"]}) == 4
    await gone(*servers(processes))
    await async_until(lambda: not folders(processes))


@in_loop
async def test_a_copy_ends_as_a_program_does(processes: Processes) -> None:
    module = """\
import atexit, gzip, os, threading, time
out = os.environ['JOB_DIR'] + '/out'
packed, os.plain = gzip.open(out + '/packed', 'wt'), open(out + '/plain', 'w')
packed.write('whole'), os.plain.write('flushed')
atexit.register(print, 'atexit')
threading.Thread(target=lambda: (time.sleep(0.1), print('thread'))).start()"""
    ends = {"import own; sys.exit(7)": 7, "1 / 0": 1, "sys.exit('why')": 1, "os.abort()": 128 + signal.SIGABRT}
    specs = [warm(processes, work) for work in ends]
    (specs[0].directory / "in/own.py").write_text(module)
    async with processes.executor() as executor:
        assert [(await run(executor, spec)).exit_code for spec in specs] == [*ends.values()]
        logs = [[line.data for line in await lines_of(executor, spec)] for spec in specs]
    assert (logs[0], logs[1][-1], logs[2]) == ([b"thread", b"atexit"], b"ZeroDivisionError: division by zero", [b"why"])
    out = specs[0].directory / "out"
    assert (gzip.decompress((out / "packed").read_bytes()), (out / "plain").read_text()) == (b"whole", "flushed")


@in_loop
async def test_a_copy_knows_which_of_its_variables_the_import_has_looked_for(processes: Processes) -> None:
    work, load = "print(imported.outdated_by(os.environ) or 'none')", "os.environ['JOB_DIR'], 'ASKED' in os.environ"
    async with processes.executor() as executor:
        assert (await output_of(executor, warm(processes, work, load, OTHER="1")))[0] == "none"
        assert (await output_of(executor, warm(processes, work, load, ASKED="1")))[0] == "ASKED"


@in_loop
async def test_other_keys_and_variables_get_other_servers_up_to_the_limit(processes: Processes) -> None:
    specs = [warm(processes, key="a"), warm(processes, key="b"), *(warm(processes, load=f"{n}") for n in range(3))]
    async with processes.executor() as executor:
        *served, last = [await output_of(executor, spec) for spec in specs]
    assert (served, len(servers(processes))) == ([("warm", "")] * 4, fork_servers.SERVERS_MAX)
    assert (last[0], last[1].startswith("cold start: all 4 fork servers")) == ("cold", True)


@in_loop
async def test_tasks_with_15_sets_of_imports_share_a_server_and_a_frequent_set_gets_its_own(
    processes: Processes,
) -> None:
    found = []
    async with processes.executor() as executor:
        for number in [*range(15), *[0] * (fork_servers.WHOLE_AT - 1), 1]:
            spec = warm(processes, "print(imports)")
            found += await output_of(executor, replace(spec, warm=replace(spec.warm, imports=["main", f"{number}"])))
    assert [*filter(None, found)] == [*['["main"]'] * 22, '["main", "0"]', '["main"]']
    assert len(servers(processes)) == 2


def test_tasks_that_take_turns_replace_no_server_and_a_series_replaces_an_idle_one(tmp_path: Path) -> None:
    pool, started = fork_servers.Pool(places=4, attempts=2), {}
    for turn, key in enumerate([*"abcdefghijklmno" * 5, "z", "z"]):
        with suppress(fork_servers.Cold):
            started[pool.take(key, turn * 10.0)[0]] = key
    assert [(key, bool(server.why_ended)) for server, key in started.items()] == [(one, one == "a") for one in "abcdz"]
    for server in started:
        server._clean_up(tmp_path / "none")


@pytest.mark.parametrize(
    ("load", "reason"),
    [
        ("import threading; threading.Thread(target=threading.Event().wait).start()", "leaves a thread"),
        ("kept = open('/etc/passwd')", "leaves /etc/passwd open"),
        ("import own", "the project's module own"),
        ("raise ValueError('t0p-secret')", "ValueError: ***"),
        ("os._exit(3)", "exit code 3"),
    ],
)
@in_loop
async def test_in_doubt_tasks_start_cold_and_their_logs_say_why(processes: Processes, load: str, reason: str) -> None:
    async with processes.executor() as executor:
        for _ in range(2):
            spec = replace(warm(processes, load=load), masked=("t0p-secret",))
            (spec.directory / "in/own.py").touch()
            how, why = await output_of(executor, spec)
            assert (how, why.startswith("cold start: "), reason in why) == ("cold", True, True), why
            facts = (await executor.wait(spec.name, spec.directory)).facts
            assert facts == {"start": "cold", "why_cold": why.removeprefix("cold start: ")}
    assert len(servers(processes)) == 1  # it is not tried again at once


@in_loop
async def test_a_changed_installation_gets_a_new_server(processes: Processes) -> None:
    (packages := processes.root / "packages").mkdir()
    os.utime(packages, (0, 0))
    load = f"sys.path.append('{packages}')"
    async with processes.executor() as executor:
        assert await output_of(executor, warm(processes, load=load)) == ("warm", "")
        (packages / "new-1.0.dist-info").mkdir()
        how, why = await output_of(executor, warm(processes, load=load))
        assert (how, str(packages) in why) == ("cold", True)
        assert await output_of(executor, warm(processes, load=load)) == ("warm", "")


@in_loop
async def test_the_setting_turns_warm_starts_off(processes: Processes) -> None:
    async with create({"attempts_root": str(processes.root / "attempts"), "warm_starts": "false"}) as executor:
        assert await output_of(executor, warm(processes)) == ("cold", "")
    assert servers(processes) == []


@in_loop
async def test_a_stop_ends_a_copy_with_its_descendants_and_spares_the_server(processes: Processes) -> None:
    spec = warm(processes, f"os.system('setsid sleep 600 &'); {STAY}")
    async with processes.executor() as executor:
        await executor.start(spec)
        await until_seen(executor, spec, b"warm")
        await executor.stop(spec.name, spec.directory, 60)
        outcome = await executor.wait(spec.name, spec.directory)
        assert (outcome.exit_code, outcome.stopped, left_of(spec)) == (143, True, [])
        assert await output_of(executor, warm(processes)) == ("warm", "")
    assert len(servers(processes)) == 1


@in_loop
async def test_p3_an_attempt_that_is_stopped_during_the_import_never_begins(processes: Processes) -> None:
    spec = slow(processes)
    async with processes.executor() as executor:
        await executor.start(spec)
        await executor.stop(spec.name, spec.directory, 60)
        (processes.root / "imported").touch()
        assert await output_of(executor, slow(processes)) == ("warm", "")  # its request comes after the first
        assert ((await executor.wait(spec.name, spec.directory)).stopped, shell_starts(spec)) == (True, 0)


@in_loop
async def test_p3_a_killed_server_leaves_its_copies_and_waiting_attempts_start_cold(processes: Processes) -> None:
    async with processes.executor() as executor:
        waiting, running = slow(processes), slow(processes, STAY)
        await executor.start(waiting)
        await async_until(lambda: servers(processes))
        kill(servers(processes)[0])
        assert await output_of(executor, waiting) == ("cold", "cold start: the fork server was killed")
        (processes.root / "imported").touch()
        await executor.start(running)
        await until_seen(executor, running, b"warm")
        kill(servers(processes)[1])
        await async_until(lambda: not folders(processes))
        assert left_of(running) == [task_of(running)]
        await executor.stop(running.name, running.directory, 60)


@in_loop
async def test_p3_attempts_outlive_their_agent_and_servers_do_not(processes: Processes) -> None:
    running, waiting = warm(processes, STAY), slow(processes)
    async with processes.executor() as executor:
        await executor.start(running)
        await until_seen(executor, running, b"warm")
        await executor.start(waiting)
    await gone(*servers(processes))
    async with processes.executor() as executor:
        assert (await output_of(executor, waiting))[0] == "cold"
        await executor.stop(running.name, running.directory, 60)
        assert ((await executor.wait(running.name, running.directory)).exit_code, shell_starts(running)) == (143, 1)


@in_loop
async def test_p3_nothing_is_left_of_a_killed_supervisor(processes: Processes) -> None:
    running, waiting = warm(processes, STAY), slow(processes)
    async with processes.executor() as executor:
        await executor.start(running)
        await until_seen(executor, running, b"warm")
        await executor.start(waiting)
        await async_until(lambda: len(servers(processes)) == 2)
        kill(supervisor := record_of(running).pid)
        for spec in (running, waiting):
            assert ((await executor.wait(spec.name, spec.directory)).reason, left_of(spec)) == ("agent_lost", [])
        await gone(supervisor, *servers(processes))
    assert (shell_starts(waiting), len(folders(processes))) == (0, 2)
    async with processes.executor():
        assert folders(processes) == []


@pytest.mark.parametrize("victim", ["server", "supervisor", "task"])
@in_loop
async def test_p3_work_begins_at_most_once_whenever_a_process_is_killed(processes: Processes, victim: str) -> None:
    """A server that is stopped collects requests, so that its copies are at different steps when the kill comes."""
    dice = random.Random(victim)
    async with processes.executor() as executor:
        for _ in range(3):
            while (await output_of(executor, warm(processes)))[0] != "warm":
                pass
            os.kill(server := servers(processes)[-1], signal.SIGSTOP)
            specs = [warm(processes) for _ in range(4)]
            for spec in specs:
                await executor.start(spec)
            pids = {"server": [server], "supervisor": [record_of(spec).pid], "task": [*map(task_of, specs)]}[victim]
            os.kill(server, signal.SIGCONT)
            await asyncio.sleep(dice.uniform(0, 0.02))
            for pid in pids:
                kill(pid)
            for spec in specs:
                outcome = await executor.wait(spec.name, spec.directory)
                assert shell_starts(spec) in ((1,) if outcome.succeeded or victim == "server" else (0, 1))
        ended = [*map(shell_starts, processes.specs)]
    await gone(*servers(processes))
    await async_until(lambda: not any(map(left_of, processes.specs)))
    assert [*map(shell_starts, processes.specs)] == ended


@pytest.mark.slow
@in_loop
async def test_p3_the_watchdog_ends_a_copy_and_an_attempt_that_waits_for_one(processes: Processes) -> None:
    specs = running, waiting = warm(processes, STAY), slow(processes)
    async with processes.executor() as executor:
        for spec in specs:
            await executor.start(spec)
        await until_seen(executor, running, b"warm")
        watchdog = start_watchdog(processes.root)
        try:
            with Client(processes.root) as agent:
                agent.renew(600)
                for spec in specs:
                    agent.guard(spec.name, end_of(executor, spec), runs=True)
                agent.renew(600, epoch=2)  # the work of the first epoch has no lease any more
                while {spec.name for spec in specs} - {event.get("name") for event in agent.events}:
                    agent.next_event()
                assert [(await executor.wait(spec.name, spec.directory)).exit_code for spec in specs] == [137, 137]
        finally:
            kill(watchdog)
        (processes.root / "imported").touch()
        assert await output_of(executor, slow(processes)) == ("warm", "")
    assert shell_starts(waiting) == 0


@in_loop
async def test_the_memory_limit_holds_for_a_copy(processes: Processes) -> None:
    spec = replace(warm(processes, f"data = b'x' * (80 << 20); {STAY}"), resources=Resources(memory_bytes=64 * MIB))
    async with processes.executor() as executor:
        assert (await run(executor, spec)).reason == "oom"
        assert await output_of(executor, warm(processes)) == ("warm", "")


@pytest.mark.parametrize("may_enter", [True, False])
@in_loop
async def test_a_copy_begins_only_in_the_cgroup(
    processes: Processes, monkeypatch: pytest.MonkeyPatch, may_enter: bool
) -> None:
    """The cgroup is made of plain files."""
    parent = processes.root / "cgroups"
    monkeypatch.setattr("executors.process.find_parent", lambda: CgroupParent(str(parent), 1))
    spec = replace(slow(processes), resources=Resources(memory_bytes=64 * MIB))
    members = parent / f"{PREFIX}{spec.name}" / "cgroup.procs"
    members.parent.mkdir(parents=True)
    members.with_name("memory.limit_in_bytes").touch()
    members.touch()
    async with processes.executor() as executor:
        await executor.start(spec)
        members.write_text("") if may_enter else members.unlink()
        (processes.root / "imported").touch()
        how, why = await output_of(executor, spec)
    assert (how, members.read_text()) == ("warm", str(task_of(spec))) if may_enter else "cgroup" in why


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can run work as another user")
@in_loop
async def test_each_team_has_a_server_of_its_own_user() -> None:
    work = "print(is_server, os.getuid(), oct(os.umask(0)), os.environ['HOME'] == os.environ['JOB_DIR'])"
    with TemporaryDirectory(prefix="prime-test-") as name:
        processes = Processes(Path(name))
        async with processes.executor() as executor:
            for user in ("61001", "61002", "61001"):
                spec = warm(processes, work)
                programs = spec.directory / "in/.prime-plugin"  # this clone can be closed to other users
                (programs / "programs").mkdir(parents=True)
                (programs / "programs/fork_server.py").write_text(Path(fork_server.__file__).read_text())
                (programs / "tiny.py").write_text(PROGRAM.read_text().replace("sys.path[0] = ", "# "))
                spec = replace(
                    spec,
                    command=("/usr/bin/python3", "-S", "in/.prime-plugin/tiny.py"),
                    environment={"IMPORT": "", "WORK": work},
                    confinement=Confinement(f"p/{user}", user),
                )
                assert await output_of(executor, spec) == (f"True {user} 0o77 True", "")
            owners = sorted((folder.stat().st_uid, folder.stat().st_mode & 0o777) for folder in folders(processes))
            assert owners == [(61001, 0o700), (61002, 0o700)]
        await async_until(lambda: not folders(processes))
