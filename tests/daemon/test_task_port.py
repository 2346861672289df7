"""The port for pods, on three whole agents with real sockets. Their executor `kubernetes` is an engine in memory."""

from __future__ import annotations

import asyncio
import base64
import io
import json
import tarfile
from collections.abc import AsyncIterator, Mapping
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

import aiohttp
import pytest
from yarl import URL

from agent.config.settings import AgentConfig, SettingsError
from agent.daemon import components
from agent.daemon.components import Components
from agent.daemon.main import serve
from agent.runtable import commands as c
from agent.runtable.rows.model import Attempt, AttemptState, InstanceState
from agent.security import cluster_keys
from agent.security.keyring import Keyring
from agent.util.ids import AttemptKey
from agent.worker.attempt import attempt_name
from agent.worker.capabilities import attempt_in
from executors.base import Started
from executors.mock import MockEngine
from tests.api.harness import in_loop_for
from tests.e2e.ports import free_ports
from tests.executors.shared_mock import SharedMockExecutor
from tests.framework.waiting import async_until

pytestmark = pytest.mark.system


HOSTS = ("127.0.0.1", "127.0.0.2", "127.0.0.3")
EPHEMERAL = "127.0.0.4"
ROWS = "a,b\n" * 100_000  # several pieces of a response
TEXT = "x" * 1_500_000  # more than a blob holds
TREE = json.dumps(TEXT).encode()
VALUE = b'#prime-value {"about":{"type":"str"},"tree":%d}\n%s' % (len(TREE), TREE)
RUN_INPUT = "api/v1beta1/project/p/job/{}/run_input"


class Pods(SharedMockExecutor):
    async def callback_host(self) -> str:
        return HOSTS[0]

    async def adopt(self, name: str, directory: Path, facts: Mapping[str, str] | None) -> Started | None:
        """Return the start with the values to mask, as a pod does. Without them an agent renders the attempt."""
        started = await super().adopt(name, directory, facts)
        return started and replace(started, masked_note=self.engine.attempts[name].spec.masked_note)


@dataclass
class Pod:
    """A running attempt. api: its PRIME_API."""

    key: AttemptKey
    name: str
    api: URL


@dataclass
class Three:
    root: Path
    engine: MockEngine
    http: aiohttp.ClientSession
    group: asyncio.TaskGroup
    ports: list[int] = field(default_factory=lambda: free_ports(2))  # for agents, and for pods
    agents: dict[str, Components] = field(default_factory=dict)  # those that run, by host
    stops: dict[str, tuple[asyncio.Event, asyncio.Task[None]]] = field(default_factory=dict)

    async def start(self, host: str) -> None:
        config = AgentConfig(
            data_dir=self.root / host,
            http=f"{host}:0",
            bind=f"{host}:{self.ports[0]}",
            join=tuple(f"{one}:{self.ports[0]}" for one in HOSTS),
            bootstrap_expect=0 if host == EPHEMERAL else 3,
            ephemeral=host == EPHEMERAL,
            cluster_key=str(self.root / "cluster.key"),
            executors=("kubernetes",),
            labels=(("host", host),),
            kubernetes_task_address=f"localhost:{self.ports[1]}",
        )
        started, stop = asyncio.Future[Components](), asyncio.Event()
        self.stops[host] = stop, self.group.create_task(serve(config, started=started.set_result, stop=stop))
        self.agents[host] = await started

    async def stop(self, host: str) -> None:
        del self.agents[host]
        stop, task = self.stops.pop(host)
        stop.set()
        await task

    @property
    def any(self) -> Components:
        return next(iter(self.agents.values()))

    async def send(self, method: str, url: URL | str, **more: Any) -> tuple[int, bytes]:
        """Repeat a request while it gets 503, as tasks do."""
        while True:
            async with self.http.request(method, url, **more) as response:
                if response.status != 503:
                    return response.status, await response.read()
            await asyncio.sleep(0.1)

    async def ask(self, pod: Pod, host: str, method: str, path: str, **more: Any) -> tuple[int, bytes]:
        """Send a request of a pod to the agent that the service has chosen."""
        return await self.send(method, f"{pod.api.with_host(host)}/{path}", **more)

    async def admin(self, method: str, path: str, sent: object = None) -> bytes:
        status, body = await self.send(method, f"{self.any.http}/api/v1/{path}", json=sent)
        assert status < 300, body
        return body

    async def pod(self, job: str, only_on: str = "") -> Pod:
        task = {"name": "container", "executor": "kubernetes", "config": {"IMAGE": "x", "MOCK_DURATION_MS": "gate"}}
        scheduler = {"constraints": {"host": only_on} if only_on else {}}
        keys = {"version": 3, "name": job, "owner": "me", "api": True, "metadata": {"scheduler": scheduler}}
        assets = {"rows.csv": base64.b64encode(ROWS.encode()).decode()}
        spec = {"path": "job.yaml", "yaml": json.dumps({**keys, "task": task}), "assets": assets}
        await self.admin("POST", "projects/p/namespaces/n/jobs", {"specs": [spec]})
        key = json.loads(await self.admin("POST", f"projects/p/jobs/{job}/runs", {}))["run"]["id"], "container", 1
        name = attempt_name(self.any.replica.table, *key)
        await async_until(lambda: (row := self.row(key)) and row.state is AttemptState.RUNNING)
        return Pod(key, name, URL(self.engine.attempts[name].spec.environment["PRIME_API"]))

    def row(self, key: AttemptKey, host: str = "") -> Attempt | None:
        """Return an attempt while it is open in the table of an agent."""
        run = (self.agents[host] if host else self.any).replica.run(key[0])
        instance = run.instance(key[1]) if run else None
        return instance.open_attempt if instance else None

    def owner(self, pod: Pod) -> str:
        """Return the host of the agent that has a pod; "" if that agent does not run."""
        row = self.row(pod.key)
        return next((host for host, one in self.agents.items() if row and one.identity.agent == row.agent), "")

    def other(self, pod: Pod) -> str:
        return next(host for host in self.agents if host != self.owner(pod))

    async def drain_voters(self) -> None:
        """Keep the three agents from adopting a pod."""
        for host in HOSTS:
            drain = c.AgentDraining(self.any.replica.clock_ms(), self.agents[host].identity.agent, on=True)
            assert (await self.any.replica.propose(drain)).ok

    async def declare_lost(self, pod: Pod) -> None:
        """Spare the wait for the end of the lease of a pod's agent, which was stopped."""
        row = self.row(pod.key)
        assert row is not None
        assert (await self.any.replica.propose(c.AssumeStopped(self.any.replica.clock_ms(), row.agent, row.epoch))).ok

    async def statuses(self, pod: Pod, job: str) -> set[int]:
        """Return the statuses with which the agents respond to each kind of request."""
        requests = [("GET", f"api/v1/runs/{pod.key[0]}"), ("GET", "files"), ("POST", RUN_INPUT.format(job))]
        return {
            (await self.ask(pod, host, method, path, data=b"{}" if method == "POST" else None))[0]
            for host in self.agents
            for method, path in requests
        }

    async def rows(self, pod: Pod, host: str) -> str:
        status, body = await self.ask(pod, host, "GET", "files")
        assert status == 200, body
        with tarfile.open(fileobj=io.BytesIO(body)) as files:
            file = files.extractfile("rows.csv")
            assert file is not None
            return file.read().decode()


@asynccontextmanager
async def three(root: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Three]:
    engine = MockEngine()
    monkeypatch.setattr(components, "executors_of", lambda _config: {"kubernetes": Pods(engine)})
    cluster_keys.create(root / "cluster.key", cluster_keys.parse(cluster_keys.new_key().hex(), "test"))
    async with AsyncExitStack() as stack:
        http = await stack.enter_async_context(aiohttp.ClientSession(connector=aiohttp.TCPConnector(force_close=True)))
        cluster = Three(root, engine, http, await stack.enter_async_context(asyncio.TaskGroup()))
        await asyncio.gather(*map(cluster.start, HOSTS))
        yield cluster
        await asyncio.gather(*map(cluster.stop, list(cluster.stops)))


@in_loop_for(120)
async def test_a_pod_keeps_its_api_files_and_value_through_a_restart_and_an_adoption(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with three(tmp_path, monkeypatch) as cluster:
        pod = await cluster.pod("load")
        assert (pod.api.host, pod.api.port) == ("localhost", cluster.ports[1])
        assert await cluster.statuses(pod, "load") == {200}
        first, other = cluster.owner(pod), cluster.other(pod)

        await cluster.stop(first)
        start = {"json": {}, "headers": {"Idempotency-Key": "once"}}
        assert (await cluster.ask(pod, other, "POST", "api/v1/projects/p/jobs/load/runs", **start))[0] == 202
        assert (await cluster.ask(pod, other, "PUT", "api/v1/slot", json={"state": "waiting"}))[0] == 200
        async with cluster.http.get(f"{pod.api.with_host(other)}/files") as response:
            assert response.status == 503
        await cluster.start(first)
        assert await cluster.rows(pod, other) == ROWS

        await cluster.stop(first)
        await cluster.declare_lost(pod)
        await async_until(lambda: cluster.owner(pod))
        other = cluster.other(pod)
        _status, body = await cluster.ask(pod, other, "PUT", "api/v1/slot", json={"state": "working"})
        assert json.loads(body) == {"has_slot": True}
        assert (await cluster.ask(pod, other, "PUT", "value", data=io.BytesIO(VALUE)))[0] == 204
        assert await cluster.rows(pod, other) == ROWS
        assert await cluster.statuses(pod, "load") == {200}

        cluster.engine.release(pod.name)
        await async_until(lambda: not cluster.row(pod.key))
        assert await cluster.admin("GET", f"runs/{pod.key[0]}/value?instance=container") == VALUE
        assert cluster.engine.starts[pod.name] == 1


@in_loop_for(120)
async def test_an_agent_without_the_blobs_of_a_run_serves_its_pod_and_takes_its_value(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with three(tmp_path, monkeypatch) as cluster:
        asks, pod = await cluster.pod("asks", HOSTS[0]), await cluster.pod("load")
        first = cluster.owner(pod)
        await cluster.start(EPHEMERAL)
        assert (await cluster.ask(asks, EPHEMERAL, "GET", "api/v1/runs"))[0] == 200
        await cluster.drain_voters()
        await cluster.stop(first)
        await cluster.declare_lost(pod)
        await async_until(lambda: cluster.owner(pod) == EPHEMERAL)
        assert (await cluster.ask(pod, cluster.other(pod), "PUT", "value", data=io.BytesIO(VALUE)))[0] == 204
        cluster.engine.release(pod.name)
        await async_until(lambda: not cluster.row(pod.key))
        assert await cluster.admin("GET", f"runs/{pod.key[0]}/value?instance=container") == VALUE
        await cluster.stop(EPHEMERAL)  # it leaves while the others can remove it


@in_loop_for(120)
async def test_p8_no_agent_serves_a_false_capability_or_an_attempt_that_has_ended_or_is_fenced(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with three(tmp_path, monkeypatch) as cluster:
        *_others, lagging = sorted(HOSTS, key=lambda host: not cluster.agents[host].replica.leads)
        owner = next(host for host in HOSTS if host != lagging)
        cluster.agents[lagging] = cluster.agents.pop(lagging)  # the test reads the first agent's table
        ended, fenced = await cluster.pod("ended", owner), await cluster.pod("fenced", owner)
        claim, seal = fenced.api.name.split(".")[0], ended.api.name.split(".")[1]
        for false in (f"{claim}.{seal}", claim, f"{fenced.api.name}A", "UEE", "é"):
            assert await cluster.statuses(Pod(fenced.key, "", fenced.api.with_name(false)), "fenced") == {403}
        for path in ("/api/v1/cluster", "/metrics", f"{ended.api.path}/api/v1/projects"):
            assert (await cluster.send("GET", ended.api.with_host(lagging).with_path(path)))[0] == 404

        with monkeypatch.context() as held:
            keyring = Keyring([cluster_keys.new_key()])  # as after a rotation
            held.setattr(cluster.agents[lagging].keyring, "decrypt", keyring.decrypt)
            assert await cluster.statuses(ended, "ended") == {200}
            held.undo()

            held.setattr(cluster.agents[lagging].bootstrap.link.peers, "received", tuple)
            cluster.engine.release(ended.name)
            await async_until(lambda: not cluster.row(ended.key))
            asking = asyncio.create_task(cluster.ask(ended, lagging, "GET", f"api/v1/runs/{ended.key[0]}"))
            await asyncio.wait([asking], timeout=0.2)  # an agent that trusted its table would respond now
            assert cluster.row(ended.key, lagging)
        assert (await asking)[0] == 403
        assert await cluster.statuses(ended, "ended") == {403}

        await cluster.drain_voters()
        await cluster.stop(owner)
        await cluster.declare_lost(fenced)
        now_ms = cluster.any.replica.clock_ms()
        mark = c.MarkInstance(now_ms, *fenced.key[:2], InstanceState.FAILED, "me", "api", assume_stopped=True)
        assert (await cluster.any.replica.propose(mark)).ok
        assert await cluster.statuses(fenced, "fenced") == {403}
        assert (await cluster.ask(fenced, lagging, "PUT", "value", data=b"x"))[0] == 403
        assert cluster.engine.attempts[fenced.name].outcome is None


@pytest.mark.parametrize("text", ["", "UEE", "UEE.", "UEEkw.", "UEE" + "A" * 32, "UEE\udcff.é", "UEEk6FhoWKhYw.x"])
def test_other_texts_name_no_attempt(text: str) -> None:
    assert attempt_in(text) is None


@pytest.mark.parametrize("address", ["tasks", "tasks:0", "http://tasks:9102", "0.0.0.0:9102", "tasks.prime:9102"])
def test_an_address_that_pods_cannot_use_is_refused(tmp_path: Path, address: str) -> None:
    with pytest.raises(SettingsError) as refused:
        AgentConfig(data_dir=tmp_path, kubernetes_task_address=address)  # the last one: it listens on loopback
    assert [fault.fields[0] for fault in refused.value.faults] == ["kubernetes_task_address"]
