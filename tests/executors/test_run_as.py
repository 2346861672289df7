"""Work as another user than the agent: what it is, what it can reach, and who may run it so (P8)."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from agent.worker.workspace_disk import WorkspaceDisk
from executors.base import Confinement
from executors.errors import EngineUnreachable, ExecutorError
from executors.privileges import CAPABILITIES, look_up
from executors.process import ProcessExecutor, create
from tests.executors.contract import Work, in_loop, lines_of, run, shell_spec

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="only root can run work as somebody else")
WHO = "nobody"
OWN_NO_NEW_PRIVS = Path("/proc/self/status").read_text().partition("NoNewPrivs:")[2].split()[0]
ROOT = Path(__file__).parents[2]


@pytest.fixture
def root() -> Iterator[Path]:
    """As an agent's data directory is: closed, where others can come to it."""
    with TemporaryDirectory(prefix="prime-test-") as name:
        yield Path(name)


async def said(root: Path, script: str) -> str:
    """What a script prints, run as that user."""
    async with create({"attempts_root": str(root / "attempts"), "run_as": WHO}) as executor:
        spec = shell_spec(root, "prime-test-1", Work(script))
        (spec.directory / "in" / ".secret").touch(0o600)
        outcome = await run(executor, spec)
        output = b"".join(line.data + b"\n" for line in await lines_of(executor, spec)).decode()
        assert outcome.succeeded, output
        return output


@in_loop
async def test_work_is_the_users_own(root: Path) -> None:
    user = look_up(WHO)
    output = await said(
        root,
        """id -u; id -G; echo "$HOME $USER $LOGNAME"; cat in/.secret; touch in/new out/new new
        echo written > /dev/stdout; sed -n 's/^\\(NoNewPrivs\\|CapPrm\\|CapAmb\\):[[:space:]]*//p' /proc/self/status
        cat /proc/self/oom_score_adj""",
    )
    assert output.splitlines() == [
        str(user.uid),
        " ".join(map(str, user.groups)),
        f"{user.home} {WHO} {WHO}",
        "written",
        *("0" * 16, "0" * 16, OWN_NO_NEW_PRIVS),
        "1000",
    ]


@in_loop
async def test_nothing_of_the_agents_or_of_other_work_can_be_reached(root: Path) -> None:
    """Neither keys, nor what is kept of attempts, nor the folders of work in containers beside it."""
    key, other = root / "secret.key", root / "attempts" / "run" / "container" / "1"
    key.touch(0o600)
    other.mkdir(parents=True)
    (root / "attempts" / "run" / "container").chmod(0o700)  # as `agent.rendering.renderer` makes it
    (other / "asset").write_text("a secret")
    script = "\n".join(
        f"if {command} 2> /dev/null; then echo could: {command}; fi"
        for command in (
            f"cat {key}",
            f"ls {root}",
            f"ls {root}/attempts",
            f"ls {root}/attempts-state",
            f"cat {root}/attempts-state/prime-test-1/supervisor.json",
            f"cat {other}/asset",
            "cat /proc/$PPID/environ",
            "kill -0 $PPID",
        )
    )
    assert await said(root, script) == ""


@in_loop
async def test_a_workspace_is_the_users_alone_and_cannot_be_replaced(root: Path) -> None:
    disk = WorkspaceDisk(root / "workspaces")
    disk.open("run-1", "run", any_user=False)
    files = disk.files("run-1")
    script = f"touch {files}/rows && ! mv {files} {files}.other && ! ls {root}/workspaces && ! rm -f {files}/../run"
    async with create({"attempts_root": str(root / "attempts"), "run_as": WHO}) as executor:
        spec = replace(shell_spec(root, "prime-test-1", Work(script)), workspace=files)
        assert (await run(executor, spec)).succeeded
    assert (files.stat().st_uid, files.stat().st_mode & 0o777) == (look_up(WHO).uid, 0o700)


@in_loop
async def test_what_earlier_tasks_left_in_the_data_directory_stays_closed(root: Path) -> None:
    (root / ".dbt").mkdir(0o755)
    for file in (root / ".dbt" / "profiles.yml", root / ".netrc"):
        file.touch()
        file.chmod(0o644)
    assert (
        await said(root, f"test ! -r {root}/.dbt/profiles.yml && test ! -r {root}/.netrc && echo closed") == "closed\n"
    )


@in_loop
async def test_only_a_policy_disables_set_uid_programs(root: Path) -> None:
    async with create({"attempts_root": str(root / "attempts")}) as executor:
        spec = shell_spec(root, "prime-test-1", Work("grep -q 'NoNewPrivs:.1' /proc/self/status"))
        assert (await run(executor, replace(spec, confinement=Confinement(scope="p/n", user=WHO)))).succeeded


def test_who_cannot_be_had_is_said_at_the_start(root: Path) -> None:
    for name in ("no-such-user", "root"):
        with pytest.raises(ExecutorError, match=name):
            create({"attempts_root": str(root), "run_as": name})


@in_loop
async def test_a_way_that_is_closed_above_the_agents_own_is_said(root: Path) -> None:
    (root / "closed" / "data").mkdir(parents=True)
    (root / "closed").chmod(0o700)
    with pytest.raises(EngineUnreachable, match=str(root / "closed")):
        await ProcessExecutor(root / "closed" / "data" / "attempts", look_up(WHO)).open()


AS_AGENT = """
import asyncio, json, sys
from pathlib import Path
from executors.base import AttemptSpec
from executors.errors import ExecutorError
from executors.process import create

async def main(root):
    attempt = root / "attempts" / "run" / "task" / "1"
    attempt.mkdir(parents=True)
    spec = AttemptSpec("prime-test-1", attempt, root / "logs", ("sh", "-c", "id -u > made; exec sleep 1000"))
    async with create({"attempts_root": str(root / "attempts"), "run_as": "daemon"}) as executor:
        await executor.start(spec)
        while not (attempt / "made").exists() or not (attempt / "made").read_text():
            await asyncio.sleep(0.01)
        await executor.stop(spec.name, attempt, 5.0)
        return (attempt / "made").read_text(), (await executor.wait(spec.name, attempt)).exit_code

try:
    print(json.dumps(asyncio.run(main(Path(sys.argv[1])))))
except ExecutorError as error:
    print(json.dumps(str(error)))
"""


@pytest.mark.parametrize("allowed", [True, False])
def test_an_agent_that_is_not_root_needs_capabilities_and_names_them(root: Path, allowed: bool) -> None:
    user = look_up(WHO)
    os.chown(root, user.uid, user.gid)
    held = ",".join(f"+{name.removeprefix('CAP_').lower()}" for name in CAPABILITIES)
    reader = "+dac_override"  # without which this Python could not be read, perhaps
    command = [
        *("setpriv", f"--reuid={user.uid}", f"--regid={user.gid}", "--clear-groups"),
        *(f"--inh-caps={held if allowed else reader}", f"--ambient-caps={held if allowed else reader}"),
        *(sys.executable, "-c", AS_AGENT, str(root)),
    ]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=120, check=True)
    answer = json.loads(done.stdout)
    if allowed:
        assert answer == [f"{look_up('daemon').uid}\n", 143], done.stderr
    else:
        assert "CAP_SETUID" in answer
        assert "CAP_DAC_OVERRIDE" not in answer


SHOW_CAPABILITIES = """
import asyncio, sys
from pathlib import Path
from executors.base import AttemptSpec
from executors.process import create

async def main(root):
    attempt = root / "attempts" / "run" / "task" / "1"
    attempt.mkdir(parents=True)
    spec = AttemptSpec("prime-test-1", attempt, root / "logs", ("sh", "-c", "cat /proc/self/status > status"))
    async with create({"attempts_root": str(root / "attempts")}) as executor:
        await executor.start(spec)
        await executor.wait(spec.name, attempt)
    print((attempt / "status").read_text())

asyncio.run(main(Path(sys.argv[1])))
"""
BITS = CAPABILITIES | {"CAP_NET_BIND_SERVICE": 10}
ALL_BUT_SETUID = [name for name in BITS if name != "CAP_SETUID"]


@pytest.mark.parametrize(("held", "kept"), [(list(BITS), ["CAP_NET_BIND_SERVICE"]), (ALL_BUT_SETUID, ALL_BUT_SETUID)])
def test_tasks_of_the_agents_own_user_lose_only_the_capabilities_for_switching_users(root, held, kept):
    user = look_up(WHO)
    os.chown(root, user.uid, user.gid)
    granted = ",".join(f"+{name.removeprefix('CAP_').lower()}" for name in held)
    command = [
        *("setpriv", f"--reuid={user.uid}", f"--regid={user.gid}", "--clear-groups"),
        *(f"--inh-caps={granted}", f"--ambient-caps={granted}"),
        *(sys.executable, "-c", SHOW_CAPABILITIES, str(root)),
    ]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, timeout=120, check=True)
    status = dict(line.split(":", 1) for line in done.stdout.splitlines() if line)
    sets = {int(status[name], 16) for name in ("CapInh", "CapPrm", "CapEff", "CapAmb")}
    assert sets == {sum(1 << BITS[name] for name in kept)}


def test_a_process_that_keeps_no_copy_of_itself_has_no_core_and_no_reader_of_its_own_user() -> None:
    script = (
        "import os, subprocess, resource; from executors.privileges import keep_no_copy; keep_no_copy();"
        "print(resource.getrlimit(resource.RLIMIT_CORE), os.stat('/proc/self/mem').st_uid, os.getuid())"
    )
    reader = ("--inh-caps=+dac_override", "--ambient-caps=+dac_override")  # to read this Python, perhaps
    command = ["setpriv", "--reuid=65534", "--clear-groups", *reader]
    done = subprocess.run(
        [*command, sys.executable, "-c", script], cwd=ROOT, capture_output=True, text=True, check=True
    )
    assert done.stdout == "(0, 0) 0 65534\n"  # its memory is root's to read
