"""The Docker executor against a real engine: the contract, and what is Docker's own."""

from __future__ import annotations

import asyncio
import json
import secrets
import subprocess
import sys
import threading
import time
import tracemalloc
from base64 import b64encode
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path
from typing import Any

import docker as sdk
import docker.errors as sdk_errors
import pytest

from executors import docker
from executors.base import AttemptSpec, Confinement, LogLine, Privileged, Queueing, ReadsOutputs, Resources, Stream
from executors.container_common import NAME_LABEL
from executors.docker import DockerExecutor, Settings, create
from executors.docker_engine.docker_client import DockerClient, NameTaken
from executors.docker_engine.docker_parse import REMOVED
from executors.errors import EngineUnreachable, ExecutorError, ImageError, NoNetwork, RegistryAway, StartRefused
from executors.log_segments import read, resume_points
from executors.log_writer import SegmentWriter
from tests.executors.contract import (
    EVIDENCE,
    FOREVER,
    GATED,
    MIB,
    STUBBORN,
    ExecutorContract,
    ShellContract,
    Work,
    content,
    in_loop,
    lines_of,
    opened,
    run,
    shell_release,
    shell_spec,
    shell_starts,
    until_seen,
)
from tests.executors.registry import Registry, serving
from tests.framework.docker_engine import IMAGE, OwnEngine
from tests.framework.open_files import open_files, opened_since

pytestmark = [pytest.mark.system, pytest.mark.docker]


class DockerUnderTest:
    """One engine, and attempts below a temporary directory."""

    def __init__(self, root: Path, url: str) -> None:
        self.url = url
        self.network = ""
        self._root = root
        self.api = sdk.APIClient(base_url=url)
        self.names: list[str] = []

    def executor(self) -> DockerExecutor:
        return DockerExecutor(Settings(base_url=self.url, network=self.network))

    def spec(self, work: Work) -> AttemptSpec:
        self.names.append(f"prime-test-{secrets.token_hex(6)}")
        return replace(shell_spec(self._root, self.names[-1], work, "/data"), image=IMAGE, pull="never")

    def starts(self, spec: AttemptSpec) -> int:
        return shell_starts(spec)

    async def release(self, spec: AttemptSpec) -> None:
        await shell_release(spec)

    def created(self, spec: AttemptSpec) -> str:
        """A container as a start leaves it that died between its two requests."""
        labels = {**spec.labels, NAME_LABEL: spec.name}
        made = self.api.create_container(
            IMAGE,
            list(spec.command),
            name=spec.name,
            labels=labels,
            environment=dict(spec.environment),
            host_config=self.api.create_host_config(binds=[f"{spec.directory}:/data"]),
        )
        return str(made["Id"])

    def end(self) -> None:
        for name in self.names:
            try:
                self.api.remove_container(name, v=True, force=True)
            except sdk_errors.NotFound:
                continue
        self.api.close()


@pytest.fixture
def under_test(tmp_path: Path, docker_host: str) -> Iterator[DockerUnderTest]:
    """Each test leaves no thread and no open file behind (P12), nor a container."""
    files, threads = open_files(), set(threading.enumerate())
    under_test = DockerUnderTest(tmp_path, docker_host)
    try:
        yield under_test
    finally:
        under_test.end()
    assert set(threading.enumerate()) == threads
    assert not opened_since(files)


class TestContract(ExecutorContract, ShellContract):
    """Each inherited test is asked of the engine."""


@pytest.mark.parametrize("user", ["", "52001"])
@in_loop
async def test_a_container_of_a_namespace_with_a_policy_has_its_user_and_gains_no_privileges(
    under_test: DockerUnderTest, user: str
) -> None:
    script = r"""id -u; id -g; touch "$HOME/cache" /data/out/rows
        sed -n 's/^\(CapBnd\|NoNewPrivs\):[[:space:]]*//p' /proc/self/status"""
    spec = replace(under_test.spec(Work(script)), confinement=Confinement("shop/pay", user))
    (spec.directory / "out").chmod(0o777)  # as the worker makes it
    async with opened(under_test) as executor:
        assert (await run(executor, spec)).succeeded
        uid, gid, capabilities, no_new = content(await lines_of(executor, spec), Stream.STDOUT).decode().split()
    assert uid == gid == str((spec.directory / "out" / "rows").stat().st_uid) == (user or "0")
    assert (no_new, int(capabilities, 16) & 1 << 13, int(capabilities, 16) == 0) == ("1", 0, bool(user))  # 13: NET_RAW


@in_loop
async def test_the_engine_drops_a_folder_and_follows_no_link(under_test: DockerUnderTest, tmp_path: Path) -> None:
    folder, other = tmp_path / "above" / "files", tmp_path / "above" / "other"
    (folder / "closed").mkdir(mode=0o700, parents=True)
    other.mkdir()
    (other / "rows").touch()
    (folder / "link").symlink_to("../other")
    before = under_test.api.containers(all=True, quiet=True, filters={"name": "prime-drop"})
    async with opened(under_test) as executor:
        assert isinstance(executor, Privileged)
        await executor.drop_folder(folder)
    assert (folder.is_file(), (other / "rows").exists()) == (True, True)
    assert under_test.api.containers(all=True, quiet=True, filters={"name": "prime-drop"}) == before


@in_loop
async def test_the_engine_reads_outputs_of_an_ended_container_and_follows_no_link(under_test: DockerUnderTest) -> None:
    async with opened(under_test) as executor:
        spec = under_test.spec(Work("cd /data/out; umask 77; echo 12345 > own; ln -s own link; mkdir folder"))
        assert (await run(executor, spec)).succeeded
        assert isinstance(executor, ReadsOutputs)
        assert [await executor.read_output(spec.name, name, 3) for name in ("own", "none")] == [b"123", None]
        for name in ("link", "folder"):
            with pytest.raises(ExecutorError, match=name):
                await executor.read_output(spec.name, name, 3)


@in_loop
async def test_a_missing_network_makes_the_executor_unavailable_and_blocks_a_start(under_test: DockerUnderTest) -> None:
    under_test.network = network = f"prime-test-{secrets.token_hex(6)}"
    executor = under_test.executor()
    try:
        with pytest.raises(EngineUnreachable, match=network):
            await executor.open()
        under_test.api.create_network(network, internal=True)
        try:
            await executor.open()
        finally:
            under_test.api.remove_network(network)
        spec = under_test.spec(Work("exit 0"))
        with pytest.raises(NoNetwork, match=network):
            await executor.start(spec)
        assert spec.name not in await executor.list_names({})
    finally:
        await executor.close()


@in_loop
async def test_each_pull_takes_the_current_login_and_a_helper_that_fails_is_asked_again(
    under_test: DockerUnderTest, registry: Registry, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(docker, "AGAIN_S_MIN", 0.01)
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    monkeypatch.setenv("PATH", str(tmp_path), prepend=":")
    config, helper = tmp_path / "config.json", tmp_path / "docker-credential-cloud"

    def log_in(login: bytes) -> None:
        config.write_text(json.dumps({"auths": {registry.address: {"auth": b64encode(login).decode()}}}))

    log_in(b"user:old")
    registry.login = "user:new"
    async with opened(under_test) as executor:
        spec = replace(under_test.spec(Work("")), image=f"{registry.address}/some:1", pull="always")
        with pytest.raises(ImageError, match=str(config)):
            await executor.fetch(spec)
        log_in(b"user:new")
        await executor.fetch(spec)
        registry.login = "user:newest"
        config.write_text(json.dumps({"credHelpers": {registry.address: "cloud"}}))
        login = json.dumps({"Username": "user", "Secret": "newest"})
        helper.write_text(f"#!/bin/sh\nmkdir {tmp_path}/failed && exit 1\necho '{login}'\n")
        helper.chmod(0o755)
        asked = registry.asked
        await executor.fetch(replace(spec, name="another"))
        assert registry.asked > asked


# ---- P3: at most one start


@in_loop
async def test_a_container_that_never_started_is_removed_by_attach_and_cannot_start(
    under_test: DockerUnderTest,
) -> None:
    """P3: removal is the proof; a start that is still under way for it finds nothing."""
    spec = under_test.spec(Work("exit 0"))
    container_id = under_test.created(spec)
    async with opened(under_test) as executor:
        assert spec.name in await executor.list_names({})
        assert await executor.attach(spec.name, spec.directory) is None
        assert spec.name not in await executor.list_names({})
    with pytest.raises(sdk_errors.NotFound):
        under_test.api.start(container_id)
    assert under_test.starts(spec) == 0


@in_loop
async def test_a_stop_of_what_never_started_keeps_it_from_starting(under_test: DockerUnderTest) -> None:
    """P3."""
    spec = under_test.spec(Work("exit 0"))
    container_id = under_test.created(spec)
    async with opened(under_test) as executor:
        await executor.stop(spec.name, spec.directory, 10)
    with pytest.raises(sdk_errors.NotFound):
        under_test.api.start(container_id)


@in_loop
async def test_a_start_does_not_take_over_what_another_caller_created(under_test: DockerUnderTest) -> None:
    """P3: only the caller that made a container can start it."""
    spec = under_test.spec(Work("exit 0"))
    container_id = under_test.created(spec)
    async with opened(under_test) as executor:
        await executor.start(spec)
        with pytest.raises(sdk_errors.NotFound):
            under_test.api.start(container_id)
        assert (await executor.wait(spec.name, spec.directory)).succeeded
    assert under_test.starts(spec) == 1


@pytest.mark.parametrize("ended", [False, True])
def test_a_removal_that_comes_after_the_start_says_that_it_started(under_test: DockerUnderTest, *, ended: bool) -> None:
    """P3: the start of a dead agent may take effect between the look at a container and its removal."""
    spec = under_test.spec(Work("exit 0" if ended else "sleep 60"))
    container_id = under_test.created(spec)
    client = DockerClient(under_test.url, timeout_s=10, connections=2)
    try:
        found = client.find(spec.name)
        assert found is not None
        assert found.never_started
        under_test.api.start(container_id)
        if ended:
            under_test.api.wait(container_id)
        started_ns = client.discard(found)
        assert started_ns is not None
        assert abs(started_ns - time.time_ns()) < 60 * 10**9
        assert (client.find(spec.name) is None) is ended  # what runs is left alone
    finally:
        client.close()


@in_loop
async def test_a_refused_start_leaves_no_container(under_test: DockerUnderTest) -> None:
    async with opened(under_test) as executor:
        spec = replace(under_test.spec(Work("exit 0")), not_after_s=0)
        with pytest.raises(StartRefused):
            await executor.start(spec)
        assert spec.name not in await executor.list_names({})


@in_loop
async def test_a_start_waits_while_the_engine_reserves_the_name_for_a_container_that_it_does_not_show(
    under_test: DockerUnderTest, monkeypatch: pytest.MonkeyPatch
) -> None:
    create_container, refusals = DockerClient.create, [NameTaken("reserved")] * 10

    def create_later(*given: Any, **named: Any) -> str:
        if refusals:
            raise refusals.pop()
        return create_container(*given, **named)

    monkeypatch.setattr(docker, "NAME_TAKEN_S", 0)
    monkeypatch.setattr(DockerClient, "create", create_later)
    async with opened(under_test) as executor:
        assert (await run(executor, under_test.spec(Work("true")))).succeeded
    assert refusals == []


@in_loop
async def test_two_agents_on_one_engine_start_one_name_once(under_test: DockerUnderTest) -> None:
    """P3: also where they race; a caller that loses says so or finds the other's."""
    async with opened(under_test) as one, opened(under_test) as other:
        spec = under_test.spec(GATED)
        results = await asyncio.gather(one.start(spec), other.start(spec), return_exceptions=True)
        assert any(not isinstance(result, BaseException) for result in results)
        failures = [result for result in results if isinstance(result, BaseException)]
        assert [failure for failure in failures if not isinstance(failure, StartRefused)] == []
        await until_seen(one, spec, b"before")
        await under_test.release(spec)
        await other.wait(spec.name, spec.directory)
    assert under_test.starts(spec) == 1


@in_loop
async def test_an_agent_killed_in_the_middle_finds_its_work_and_each_line_once(
    under_test: DockerUnderTest, tmp_path: Path
) -> None:
    """P3: SIGKILL of the process that hosts the executor; the work runs on, once, and its output is whole."""
    script = f"{EVIDENCE}for i in $(seq 300); do echo out $i; echo err $i >&2; usleep 5000; done; exit 5"
    spec = under_test.spec(Work(script))
    segments = tmp_path / "segments"
    words = (under_test.url, spec.name, spec.directory, segments, f"export JOB_DIR=/data; {script}")
    agent = await asyncio.create_subprocess_exec(sys.executable, "-m", "tests.executors.docker_agent", *map(str, words))
    try:
        while not any(isinstance(record, LogLine) and record.data == b"out 40" for record in read(segments)):
            assert agent.returncode is None
            await asyncio.sleep(0.02)
    finally:
        agent.kill()
        await agent.wait()
    points = resume_points(segments)
    left = {stream: point.records for stream, point in points.items()}
    async with opened(under_test) as executor:
        assert await executor.attach(spec.name, spec.directory) is not None
        with SegmentWriter(segments, limit_bytes=2**28) as writer:
            since_ns = min(point.time_ns for point in points.values())
            async for line in executor.logs(spec.name, spec.directory, since_ns, follow=True):
                point = points[line.stream]
                if line.time_ns > point.time_ns or (line.time_ns == point.time_ns and left[line.stream] == 0):
                    writer.write_line(line)
                elif line.time_ns == point.time_ns:
                    left[line.stream] -= 1
        assert (await executor.wait(spec.name, spec.directory)).exit_code == 5
    lines = [record for record in read(segments) if isinstance(record, LogLine)]
    assert content(lines, Stream.STDOUT) == b"".join(b"out %d\n" % i for i in range(1, 301))
    assert content(lines, Stream.STDERR) == b"".join(b"err %d\n" % i for i in range(1, 301))
    assert under_test.starts(spec) == 1


# ---- failures and their words (P11)


@in_loop
async def test_a_container_of_known_size_has_its_usage(under_test: DockerUnderTest) -> None:
    script = """head -c 50000000 /dev/zero > /data/out/cached
        dd if=/dev/zero bs=100M count=1 2> /dev/null | sleep 6 &
        (ulimit -t 2; while :; do :; done)
        wait; cut -d ' ' -f 14-17 /proc/$$/stat; sleep 4"""
    spec = under_test.spec(Work(script))
    async with opened(under_test) as executor:
        usage = (await run(executor, spec)).usage
        ticks = content(await lines_of(executor, spec), Stream.STDOUT).split()
    assert usage is not None
    assert (usage.peak_memory_bytes, usage.cpu_ms) == pytest.approx((100 * MIB, 10 * sum(map(int, ticks))), rel=0.25)
    assert (usage.memory_source, usage.cpu_source) == ("sampled", "sampled")


@in_loop
async def test_work_that_needs_more_than_its_memory_ends_with_oom(
    under_test: DockerUnderTest, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(docker, "OOM_REPORT_S", 5.0)  # only waited for if the engine reports the reason late
    async with opened(under_test) as executor:
        work = Work("x=$(head -c 200000000 /dev/zero | tr '\\0' x); echo ${#x}")
        spec = replace(under_test.spec(work), resources=Resources(memory_bytes=16 * MIB))
        outcome = await run(executor, spec)
        assert outcome.reason == "oom"
        assert outcome.exit_code not in (0, None)
        assert str(16 * MIB) in outcome.message


@pytest.mark.parametrize(
    ("image", "pull", "named"),
    [
        ("prime-absent:1", "never", "prime-absent:1.*never"),
        ("localhost:9/prime-absent:1", "missing", "localhost:9/prime-absent:1.*localhost:9"),
        ("localhost:9/prime-absent:1", "always", "localhost:9/prime-absent:1"),
        ("Not A Name", "missing", "Not A Name"),
        (None, "missing", "prime-test-"),
        (IMAGE, "sometimes", "sometimes"),
    ],
)
def test_an_image_that_cannot_be_had_says_why(
    under_test: DockerUnderTest, image: str | None, pull: str, named: str
) -> None:
    @in_loop
    async def check() -> None:
        async with opened(under_test) as executor:
            spec = replace(under_test.spec(Work("exit 0")), image=image, pull=pull)
            with pytest.raises(ImageError, match=named) as caught:
                await executor.start(spec)
            assert caught.value.reason == "image"
            assert await executor.attach(spec.name, spec.directory) is None

    check()


@pytest.fixture
def registry(under_test: DockerUnderTest) -> Iterator[Registry]:
    """A registry with the test image."""
    with serving(b"".join(under_test.api.get_image(IMAGE))) as registry:
        yield registry
        for image in under_test.api.images():
            for tag in image["RepoTags"] or ():
                if tag.startswith(registry.address):
                    under_test.api.remove_image(tag)


@in_loop
async def test_a_registry_that_is_away_is_waited_for_before_the_start(
    under_test: DockerUnderTest, registry: Registry, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The wait says for what, and the start asks no registry: it has to fit into a lease."""
    monkeypatch.setattr(docker, "AGAIN_S_MIN", 0.01)
    registry.status = 503
    async with opened(under_test) as executor:
        assert isinstance(executor, Queueing)
        spec = replace(under_test.spec(Work("exit 0")), image=f"{registry.address}/some:1", pull="always")
        fetching = asyncio.create_task(executor.fetch(spec))
        while "503" not in executor.waits_for(spec.name):  # noqa: ASYNC110 - what the engine has said
            await asyncio.sleep(0.01)
        assert not fetching.done()
        registry.status = 200
        await fetching
        assert executor.waits_for(spec.name) == ""
        asked, registry.status = registry.asked, 503
        assert (await run(executor, spec)).succeeded
        assert registry.asked == asked


@pytest.mark.parametrize(
    ("status", "later"), [(401, False), (403, False), (404, False), (429, True), (500, True), (502, True)]
)
def test_what_a_registry_refuses_is_told_at_once_and_what_it_fails_at_after_some_time(
    under_test: DockerUnderTest, registry: Registry, monkeypatch: pytest.MonkeyPatch, status: int, *, later: bool
) -> None:
    monkeypatch.setattr(docker, "REGISTRY_S", 0.02 if later else 300)
    monkeypatch.setattr(docker, "AGAIN_S_MIN", 0.05)
    registry.status = status

    @in_loop
    async def check() -> None:
        async with opened(under_test) as executor:
            spec = replace(under_test.spec(Work("exit 0")), image=f"{registry.address}/some:1", pull="missing")
            with pytest.raises(ImageError) as caught:
                await executor.fetch(spec)
            assert isinstance(caught.value, RegistryAway) == later
            assert caught.value.reason == "image"

    check()


@in_loop
async def test_a_pull_that_nobody_waits_for_any_more_counts_until_the_engine_has_let_go_of_it(
    under_test: DockerUnderTest, registry: Registry, monkeypatch: pytest.MonkeyPatch
) -> None:
    """P12: else there would be threads without end where registries are silent."""
    monkeypatch.setattr(docker, "PULLS_MAX", 2)
    registry.open.clear()
    async with opened(under_test) as executor:
        specs = [replace(under_test.spec(Work("")), image=f"{registry.address}/some:{i}") for i in range(3)]
        specs = [replace(one, pull="missing") for one in specs]
        silent = [asyncio.create_task(executor.fetch(spec)) for spec in specs[:2]]
        while registry.asked < 2:  # noqa: ASYNC110 - of a server in other threads
            await asyncio.sleep(0.01)
        for one in silent:
            one.cancel()
        await asyncio.wait(silent)
        next_one = asyncio.create_task(executor.fetch(specs[2]))
        assert await executor.attach(specs[0].name, specs[0].directory) is None
        assert registry.asked == 2
        registry.open.set()
        await next_one
    await no_pull()


@in_loop
async def test_an_executor_closes_while_a_registry_is_silent(under_test: DockerUnderTest, registry: Registry) -> None:
    registry.open.clear()
    async with opened(under_test) as executor:
        spec = replace(under_test.spec(Work("")), image=f"{registry.address}/some:1", pull="missing")
        fetching = asyncio.create_task(executor.fetch(spec))
        while not registry.asked:  # noqa: ASYNC110 - of a server in another thread
            await asyncio.sleep(0.01)
        fetching.cancel()
    assert not registry.open.is_set()
    registry.open.set()
    await no_pull()


async def no_pull() -> None:
    """Return when none is under way."""
    while any(one.name == "docker-pull" for one in threading.enumerate()):  # noqa: ASYNC110 - threads tell nobody
        await asyncio.sleep(0.01)


@pytest.mark.parametrize(
    ("change", "named"),
    [
        ({"command": ("/no/such/program",)}, "/no/such/program"),
        ({"entrypoint": ("no-such-entrypoint",)}, "no-such-entrypoint"),
        ({"directory": Path("/no/such/directory")}, "/no/such/directory"),
    ],
)
def test_what_the_engine_cannot_start_is_told_in_its_words_and_removed(
    under_test: DockerUnderTest, change: dict[str, object], named: str
) -> None:
    @in_loop
    async def check() -> None:
        async with opened(under_test) as executor:
            spec = replace(under_test.spec(Work("exit 0")), **change)  # type: ignore[arg-type]  # each key's own kind
            with pytest.raises(ExecutorError, match=named) as caught:
                await executor.start(spec)
            assert caught.value.reason == "executor_error"
            assert spec.name not in await executor.list_names({})

    check()


@pytest.mark.parametrize("running", [True, False])
def test_a_container_that_someone_else_removes_is_an_executor_error(under_test: DockerUnderTest, running: bool) -> None:
    @in_loop
    async def check() -> None:
        async with opened(under_test) as executor:
            spec = under_test.spec(FOREVER if running else Work("exit 0"))
            await executor.start(spec)
            waiting = asyncio.create_task(executor.wait(spec.name, spec.directory))
            if running:
                await until_seen(executor, spec, b"ready")
            else:
                await waiting
            await asyncio.to_thread(under_test.api.remove_container, spec.name, force=True)
            outcome = await waiting if running else await executor.wait(spec.name, spec.directory)
            assert (outcome.exit_code, outcome.reason) == (None, "executor_error")
            assert outcome.message == REMOVED

    check()


def test_nobody_at_the_address_is_said_with_the_address(tmp_path: Path) -> None:
    @in_loop
    async def check() -> None:
        executor = create({"base_url": f"unix://{tmp_path}/none.sock"})
        with pytest.raises(EngineUnreachable, match=str(tmp_path)):
            await executor.open()
        await executor.close()

    check()


@pytest.mark.parametrize(
    ("config", "named"),
    [
        ({"base": "x"}, "'base'"),
        ({"threads": "many"}, "threads.*'many'"),
        ({"threads": "1"}, "threads must be at least 3"),
    ],
)
def test_a_wrong_setting_is_refused(config: dict[str, str], named: str) -> None:
    with pytest.raises(ExecutorError, match=named):
        create(config)


def test_the_module_is_cheap_until_it_is_used() -> None:
    check = "import sys, executors.docker; sys.exit('docker' in sys.modules or 'requests' in sys.modules)"
    assert subprocess.run([sys.executable, "-c", check], check=False).returncode == 0


# ---- what the container is given


@in_loop
async def test_limits_labels_and_network_reach_the_engine(under_test: DockerUnderTest) -> None:
    under_test.network = "none"
    async with opened(under_test) as executor:
        spec = replace(
            under_test.spec(Work("exit 0")),
            resources=Resources(cpu_cores=0.5, memory_bytes=64 * MIB),
            labels={"io.example": "a=b"},
        )
        started = await executor.start(spec)
        found = await asyncio.to_thread(under_test.api.inspect_container, spec.name)
        host = found["HostConfig"]
        assert (host["NanoCpus"], host["Memory"], host["MemorySwap"]) == (500_000_000, 64 * MIB, 64 * MIB)
        assert host["NetworkMode"] == "none"
        assert host["PidsLimit"] == 4096
        assert host["LogConfig"]["Config"]["max-file"] == "5"  # P12: and with max-size its log is bounded
        assert found["Config"]["Labels"] == {"io.example": "a=b", NAME_LABEL: spec.name}
        assert started.facts["image"] == IMAGE
        assert started.facts["image_id"] == found["Image"]


@in_loop
async def test_limits_that_the_engine_refuses_are_made_fit_and_that_is_told(under_test: DockerUnderTest) -> None:
    cores = (await asyncio.to_thread(under_test.api.info))["NCPU"]
    async with opened(under_test) as executor:
        spec = replace(under_test.spec(Work("exit 0")), resources=Resources(cpu_cores=cores + 1, memory_bytes=1))
        started = await executor.start(spec)
        host = (await asyncio.to_thread(under_test.api.inspect_container, spec.name))["HostConfig"]
        assert (host["NanoCpus"], host["Memory"]) == (cores * 10**9, 6 * MIB)
        assert f"{cores} cores instead of {cores + 1}" in started.facts["limits"]
        small = replace(under_test.spec(Work("exit 0")), resources=Resources(cpu_cores=0.001))
        assert (await run(executor, small)).succeeded


@in_loop
async def test_a_container_reaches_this_host_at_the_callback_host(under_test: DockerUnderTest) -> None:
    async with opened(under_test) as executor:
        host = await executor.callback_host()
        assert host is not None
        server = await asyncio.start_server(lambda _, writer: writer.close(), host, 0)
        async with server:
            port = server.sockets[0].getsockname()[1]
            outcome = await run(executor, under_test.spec(Work(f"nc -w 5 {host} {port} < /dev/null")))
        assert outcome.succeeded


@in_loop
async def test_an_entrypoint_replaces_the_images(under_test: DockerUnderTest) -> None:
    async with opened(under_test) as executor:
        spec = replace(under_test.spec(Work("")), entrypoint=("echo", "one"), command=("two",))
        assert (await run(executor, spec)).succeeded
        assert [line.data for line in await lines_of(executor, spec)] == [b"one two"]


@in_loop
async def test_a_plain_command_ends_at_the_first_signal(under_test: DockerUnderTest) -> None:
    """As process 1 it would ignore SIGTERM: the engine's init is in front of it."""
    info = await asyncio.to_thread(under_test.api.info)
    if info["InitCommit"]["ID"] == "N/A":
        pytest.skip("this engine has no docker-init")
    async with opened(under_test) as executor:
        spec = under_test.spec(Work("echo ready; exec sleep 1000"))
        await executor.start(spec)
        await until_seen(executor, spec, b"ready")  # the init ignores signals too, until it has set itself up
        began_s = time.monotonic()
        await executor.stop(spec.name, spec.directory, 60)
        assert time.monotonic() - began_s < 30
        outcome = await executor.wait(spec.name, spec.directory)
        assert (outcome.exit_code, outcome.message) == (143, "exit code 143 (SIGTERM)")


@in_loop
async def test_many_stops_at_once_do_not_wait_for_each_other(under_test: DockerUnderTest) -> None:
    """P3: the time a fence may take does not grow with the number of attempts; nor does it hold a thread each."""
    async with opened(under_test) as executor:
        specs = [under_test.spec(STUBBORN) for _ in range(8)]
        await asyncio.gather(*(executor.start(spec) for spec in specs))
        await asyncio.gather(*(until_seen(executor, spec, b"ready") for spec in specs))
        began_s = time.monotonic()
        await asyncio.gather(*(executor.stop(spec.name, spec.directory, 4.0) for spec in specs))
        assert time.monotonic() - began_s < 4.0 * len(specs)  # one after the other they would take longer
        assert threading.active_count() < 8 + 6  # the pool, the events, and pytest's own


# ---- output


@in_loop
async def test_bursts_that_are_followed_come_whole_and_in_order(under_test: DockerUnderTest) -> None:
    """Reads of the last few records, of more, and of all: each finds where the one before ended."""
    script = "n=1; for size in 3 5000 1 200 0 20 3000; do seq $n $((n+size)); n=$((n+size+1)); sleep 0.4; done"
    async with opened(under_test) as executor:
        spec = under_test.spec(Work(script))
        await executor.start(spec)
        numbers = [int(line.data) async for line in executor.logs(spec.name, spec.directory, follow=True)]
    assert numbers == list(range(1, len(numbers) + 1))
    assert len(numbers) == 3 + 5000 + 1 + 200 + 20 + 3000 + 7


@in_loop
async def test_much_output_streams_through_little_memory(under_test: DockerUnderTest) -> None:
    """P12."""
    async with opened(under_test) as executor:
        spec = under_test.spec(Work("yes $(head -c 4000 /dev/zero | tr '\\0' y) | head -c 60000000"))
        assert (await run(executor, spec)).succeeded
        tracemalloc.start()
        try:
            size = 0
            async for line in executor.logs(spec.name, spec.directory):
                size += len(line.data) + (not line.partial)
            peak = tracemalloc.get_traced_memory()[1]
        finally:
            tracemalloc.stop()
    assert size == 60_000_000
    assert peak < 8 * MIB


@in_loop
async def test_output_that_the_engine_discards_before_it_is_read_leaves_a_mark(under_test: DockerUnderTest) -> None:
    """P12: the engine's log is bounded by the attempt's limit, and truncation is marked."""
    work = Work("seq 10; read -r _ < $JOB_DIR/in/gate; yes $(head -c 2000 /dev/zero | tr '\\0' y) | head -c 20000000")
    async with opened(under_test) as executor:
        spec = replace(under_test.spec(work), log_limit_bytes=MIB)
        await executor.start(spec)
        lines = executor.logs(spec.name, spec.directory, follow=True)
        seen = [await anext(lines) for _ in range(10)]
        await under_test.release(spec)
        await executor.wait(spec.name, spec.directory)
        seen += [line async for line in lines]
    assert [line.data for line in seen[:10]] == [b"%d" % i for i in range(1, 11)]
    assert seen[10].stream is Stream.STDERR
    assert b"missing" in seen[10].data
    assert len(seen) > 100
    assert all(line.stream is Stream.STDOUT for line in seen[11:])


@in_loop
async def test_a_follower_that_gives_up_lets_go_of_its_connection(under_test: DockerUnderTest) -> None:
    async with opened(under_test) as executor:
        spec = under_test.spec(Work("yes"))
        await executor.start(spec)
        for _ in range(5):
            async with asyncio.timeout(30):
                lines = executor.logs(spec.name, spec.directory, follow=True)
                assert (await anext(lines)).data == b"y"
                await lines.aclose()  # type: ignore[attr-defined]  # it is an async generator
        await executor.stop(spec.name, spec.directory, 0)


# ---- an engine that goes away


async def raises_until_back(call: Callable[[], Awaitable[object]]) -> None:
    with pytest.raises(EngineUnreachable):
        await call()


@asynccontextmanager
async def working(
    engine: OwnEngine, tmp_path: Path, timeout_s: float
) -> AsyncIterator[tuple[DockerExecutor, AttemptSpec]]:
    """An executor on an engine of its own, with work that never ends by itself."""
    executor = DockerExecutor(Settings(base_url=engine.url, timeout_s=timeout_s))
    await executor.open()
    try:
        spec = replace(shell_spec(tmp_path, f"prime-test-{secrets.token_hex(6)}", FOREVER, "/data"), image=IMAGE)
        await executor.start(spec)
        await until_seen(executor, spec, b"ready")
        yield executor, spec
        await executor.remove(spec.name, spec.directory)
    finally:
        await executor.close()


@pytest.mark.parametrize("how", ["stopped", "killed"])
def test_an_engine_that_is_started_again_ends_the_work_and_the_wait_says_so(
    docker_engine: OwnEngine, tmp_path: Path, how: str
) -> None:
    """The wait lasts while the engine is away; calls say so meanwhile; the end is a loss, not the task's failure."""

    @in_loop
    async def check() -> None:
        async with working(docker_engine, tmp_path, 30) as (executor, spec):
            waiting = asyncio.create_task(executor.wait(spec.name, spec.directory))
            following = asyncio.create_task(lines_of(executor, spec, follow=True))
            if how == "stopped":
                await asyncio.to_thread(docker_engine.stop, keep_data=True)
            else:
                await asyncio.to_thread(docker_engine.kill)
            for call in (
                lambda: executor.attach(spec.name, spec.directory),
                lambda: executor.stop(spec.name, spec.directory, 1),
                lambda: executor.list_names({}),
                lambda: lines_of(executor, spec),
            ):
                await raises_until_back(call)
            assert how == "stopped" or not waiting.done()  # one that goes in order may tell of the end before
            await asyncio.to_thread(docker_engine.start)
            outcome = await waiting
            assert not outcome.succeeded
            assert (outcome.reason, outcome.exit_code) == ("agent_lost", None)
            assert await executor.wait(spec.name, spec.directory) == outcome, "as for an agent that was away"
            assert [line.data for line in await following] == [b"ready"]
            assert shell_starts(spec) == 1

    check()


@pytest.mark.system
@in_loop
async def test_exit_code_0_is_in_doubt_only_if_a_daemon_shutdown_stopped_the_container_p13(
    docker_engine: OwnEngine, tmp_path: Path
) -> None:
    graceful = Work("trap 'exit 0' TERM\necho ready\nwhile :; do sleep 0.05; done", {})
    specs = [
        replace(shell_spec(tmp_path, f"prime-test-{secrets.token_hex(6)}", work, "/data"), image=IMAGE)
        for work in (Work("echo ready", {}), graceful, graceful)
    ]
    finished, stopped, interrupted = specs
    async with working(docker_engine, tmp_path, 30) as (executor, _other):
        for spec in specs:
            await executor.start(spec)
            await until_seen(executor, spec, b"ready")
        with sdk.APIClient(docker_engine.url) as api:
            api.wait(finished.name)
            api.stop(stopped.name)
        assert (await executor.wait(stopped.name, stopped.directory)).succeeded

        waiting = asyncio.create_task(executor.wait(interrupted.name, interrupted.directory))
        await asyncio.to_thread(docker_engine.stop, keep_data=True)
        await asyncio.to_thread(docker_engine.start)
        outcome = await waiting
        assert (outcome.reason, outcome.exit_code, outcome.facts["result"]) == ("executor_error", 0, "unknown")
        assert (await executor.wait(finished.name, finished.directory)).succeeded
        for spec in specs:
            await executor.remove(spec.name, spec.directory)


@in_loop
async def test_a_container_that_is_killed_beside_a_running_daemon_has_its_exit_code(
    under_test: DockerUnderTest,
) -> None:
    async with opened(under_test) as executor:
        spec = under_test.spec(FOREVER)
        await executor.start(spec)
        under_test.api.kill(spec.name)
        outcome = await executor.wait(spec.name, spec.directory)
    assert (outcome.reason, outcome.exit_code) == ("exit_code", 137)


def test_an_engine_that_hangs_for_a_while_is_waited_for(
    docker_engine: OwnEngine, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    @in_loop
    async def check() -> None:
        async with working(docker_engine, tmp_path, 30) as (executor, spec):
            waiting = asyncio.create_task(executor.wait(spec.name, spec.directory))
            docker_engine.freeze()
            try:
                with monkeypatch.context() as patch:
                    patch.setattr(executor._client._api, "timeout", 1)  # too short for a busy engine that works
                    await raises_until_back(lambda: executor.attach(spec.name, spec.directory))
                assert not waiting.done()
            finally:
                docker_engine.thaw()
            await executor.stop(spec.name, spec.directory, 0)
            assert (await waiting).exit_code == 137

    check()
