"""The cluster, health and metrics over HTTP."""

from __future__ import annotations

import re
from collections.abc import Awaitable, Callable
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path

import pytest

from agent.api import exposition
from agent.api.routes.cluster import silent_ms
from agent.api.tls import Certificate
from agent.cluster.membership import Contact, MemberContacts
from agent.runtable import commands as c
from agent.runtable.rows.model import Origin
from agent.service.auth.caller import Caller
from agent.service.context import RunRequest
from agent.store.mirror.mirror import MirrorStatus
from agent.worker.engine_retry import retry_until_answered
from executors.errors import EngineUnreachable, ExecutorError
from tests.api.asking import metrics, of
from tests.api.harness import AGENT, TEST_TIMEOUT_S, in_loop, job_yaml, prime
from tests.framework import certificates

ALERTS = Path(__file__).parents[3] / "deploy" / "prometheus" / "alerts.yaml"
COUNTED = re.compile(r'(?:increase|rate)\((prime_\w+_total)(?:\{(\w+)=~?"([^"]*)"\})?\[')
CLUSTER = {"cluster", "generation", "leader", "term", "agents"}
AGENT_KEYS = {"id", "address", "role", "state", "epoch", "match", "lag", "version"}


@in_loop
async def test_the_cluster_has_the_documented_shape(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        agent.state.mirror = MirrorStatus((3, 0), 2, "no route to host")
        shown = await agent.ok("GET", "/api/v1/cluster")
        assert shown.keys() >= CLUSTER
        assert (shown["cluster"], shown["generation"], shown["leader"], shown["term"]) == ("cluster1", 1, AGENT, 2)
        (one,) = shown["agents"]
        assert one.keys() >= AGENT_KEYS
        assert (one["id"], one["role"], one["state"], one["lag"]) == (AGENT, "leader", "alive", 0)
        assert one["match"] == agent.replica.applied_index
        assert shown["mirror"] == {"behind": 2, "error": "no route to host"}


@in_loop
async def test_an_agent_says_whether_it_is_alive_and_ready_and_why_not(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        assert await agent.call("GET", "/readyz") == (200, {"status": "ready", "reason": None})
        agent.state.not_ready = "the log is being read"
        status, answer = await agent.call("GET", "/readyz")
        assert (status, answer["reason"]) == (503, "the log is being read")
        assert (await agent.call("GET", "/healthz"))[0] == 200


@in_loop
async def test_who_is_silent_for_long_and_not_lost_is_told_where_work_is_explained_p11(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:

        async def seen() -> MemberContacts:
            return MemberContacts(9, (Contact(1, 9, 2_500), Contact(7, 3, 9_000)))

        silent = replace(agent.context, leader_view=seen)
        assert await silent_ms(agent.context) == {}
        assert await silent_ms(silent) == {AGENT: 2_500}
        await agent.replica.propose(c.AgentLost(agent.replica.clock_ms(), AGENT, 1))
        assert await silent_ms(silent) == {}


@in_loop
async def test_an_agent_is_declared_lost_only_on_a_statement_and_never_while_it_responds_p3(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:

        async def code(name: str, **body: bool) -> tuple[int, str | None]:
            status, answer = await agent.call("POST", f"/api/v1/cluster/agents/{name}/lost", body)
            return status, answer.get("code")

        assert await code("nobody", assume_stopped=True) == (404, "unknown_agent")
        assert await code(AGENT) == (409, "not_proven_stopped")
        assert await code(AGENT, assume_stopped=True) == (409, "agent_responds")
        await agent.replica.propose(c.AgentLost(agent.replica.clock_ms(), AGENT, 1))
        assert await code(AGENT, assume_stopped=True) == (200, None)


@in_loop
async def test_a_limit_binds_from_when_it_was_changed_and_the_others_stay(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await agent.apply(MOCK_DURATION_MS="gate")
        for _ in range(2):
            await agent.submit()
        limits = "/api/v1/cluster/limits"
        before = await agent.ok("GET", limits)
        assert (before["used"]["runs_max"], before["limits"]["request_keep"], before["audit"]) == (2, 86_400, [])
        index = (await agent.ok("PUT", limits, {"runs_max": 2, "request_keep": 90_000}))["index"]
        after = await agent.ok("GET", f"{limits}?min_index={index}")
        assert after["limits"] == {**before["limits"], "runs_max": 2, "request_keep": 90_000}
        assert agent.replica.table.rows.limits.request_keep_ms == 90_000_000
        assert await agent.refused("POST", "/api/v1/projects/p/jobs/hello/runs", {}) == (429, "table_full")
        await agent.ok("PUT", limits, {"runs_max": 3})
        await agent.submit()
        assert [one["what"] for one in (await agent.ok("GET", limits))["audit"]][1:] == ["limits: runs_max 2 -> 3"]


@in_loop
async def test_a_run_that_a_schedule_asked_for_is_late_from_its_tick_on(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await agent.apply()
        tick = datetime.fromtimestamp(agent.replica.clock_ms() // 1000 - 7200, UTC)
        request = RunRequest(origin=Origin.SCHEDULE, scheduled_at=tick)
        accepted = await agent.service.runs.submit("p", "hello", request, Caller("scheduler"))
        assert accepted.run is not None
        await agent.ended(accepted.run.id)
        found = await metrics(agent)
        assert 7200 <= found["prime_schedule_delay_seconds_sum", of(origin="schedule")] < 7200 + TEST_TIMEOUT_S


@in_loop
async def test_an_engine_that_does_not_answer_is_counted(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        before = (await metrics(agent))["prime_executor_errors_total", of(executor="mock")]
        with pytest.raises(ExecutorError):
            await retry_until_answered("mock", _no_answer_then_an_error())
        assert (await metrics(agent))["prime_executor_errors_total", of(executor="mock")] == before + 1


def _no_answer_then_an_error() -> Callable[[], Awaitable[None]]:
    errors = [EngineUnreachable("away"), ExecutorError("no")]

    async def call() -> None:
        raise errors.pop(0)

    return call


@in_loop
async def test_what_has_happened_is_counted(tmp_path: Path) -> None:
    async with prime(tmp_path, slots=1) as agent:
        await agent.apply(MOCK_DURATION_MS="gate", MOCK_EXIT_CODE="1")
        first, second = await agent.submit(), await agent.submit()
        name = await agent.running(first["id"])
        await agent.refused("GET", "/a/path/of/nobody")
        found = await metrics(agent)
        assert found["prime_runs_unfinished", of(state="running")] == 1
        assert found["prime_runs_unfinished", of(state="queued")] == 1
        assert (found["prime_instances_ready", of(reason="slot")], found["prime_slots", of()]) == (1, 1)
        assert found["prime_raft_applied_index", of()] == agent.replica.applied_index
        assert found["prime_raft_committed_index", of()] == found["prime_raft_last_index", of()]
        assert [found[f"prime_raft_{name}", of()] for name in ("leader", "leader_heard", "voters", "term")] == [
            1,
            1,
            1,
            2,
        ]
        assert found["prime_raft_leader_changes_total", of()] == 1
        assert found["prime_attempts", of(state="running")] == 1
        assert found["prime_instances", of(state="running")] == found["prime_instances", of(state="scheduled")] == 1
        assert found["prime_agents", of(state="alive")] == 1
        assert found["prime_executor_ready", of(executor="mock")] == 1
        assert found["prime_agent_ready", of()] == 1
        assert 0 < found["prime_disk_free_bytes", of()] < found["prime_disk_size_bytes", of()]
        assert 0 < found["prime_table_bytes", of()] < found["prime_table_limit_bytes", of()]
        assert found["prime_raft_fsync_duration_seconds_count", of()] > 3
        assert found["prime_raft_commit_duration_seconds_count", of()] > 3
        assert found["prime_http_requests_total", of(method="GET", route="unknown", status="404")] == 1
        route = "/api/v1/projects/{project}/jobs/{job}/runs"
        assert found["prime_http_requests_total", of(method="POST", route=route, status="202")] == 2
        assert ("process_cpu_seconds_total", of()) in found
        agent.engine.release(name)
        await agent.ended(first["id"])
        await agent.running(second["id"])
        assert ("prime_certificate_left_seconds", of()) not in found  # it has none
        agent.state.mirror = MirrorStatus(None, 1, None)
        found = await metrics(agent)
        assert found["prime_runs_finished_total", of(state="failed", reason="exit_code")] == 1
        assert found["prime_attempts_ended_total", of(executor="mock", reason="exit_code")] == 1
        assert found["prime_attempts_started_total", of()] == 2
        assert found["prime_executor_start_duration_seconds_count", of(executor="mock")] == 2
        assert found["prime_schedule_delay_seconds_count", of(origin="manual")] == 2
        assert (found["prime_mirror_lag_runs", of()], found["prime_mirror_up", of()]) == (1, 1)


@in_loop
async def test_each_counter_of_an_alert_is_there_before_it_counts(tmp_path: Path) -> None:
    """`increase` is 0 for a series that begins at 1, so the alert would not fire for the first event."""
    (tmp_path / "archive").mkdir()
    async with prime(tmp_path, archive=f"file://{tmp_path}/archive") as agent:
        found = await metrics(agent)
    needed = {
        (name, of(**{label: value} if label else {}))
        for name, label, values in COUNTED.findall(ALERTS.read_text())
        for value in values.split("|")
    }
    assert ("prime_http_limited_total", of(limit="tries")) in needed
    needed -= {("prime_executor_errors_total", of())}  # it has a series for each executor
    assert ("prime_executor_errors_total", of(executor="mock")) in found
    assert needed - found.keys() == set()


@in_loop
async def test_an_internal_error_is_counted(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        assert (await metrics(agent))["prime_http_errors_total", of()] == 0
        for status in (200, 404, 500, 503):
            agent.context.metrics.request("GET", "/", status, 0.1)
        assert (await metrics(agent))["prime_http_errors_total", of()] == 1


@in_loop
async def test_how_long_a_certificate_is_good_is_told(tmp_path: Path) -> None:
    held = Certificate(*certificates.make(tmp_path, days=3))
    async with prime(tmp_path) as agent:
        text, _kind = await exposition.render(replace(agent.context, certificate=held))
    (line,) = re.findall(rb"^prime_certificate_left_seconds (.*)$", text, re.MULTILINE)
    assert 2.9 * 86400 < float(line) < 3 * 86400


@in_loop
async def test_what_waits_is_counted_by_what_it_waits_for(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await agent.ok("PUT", "/api/v1/projects/p", {"config": {"pool.one": "1"}})
        pooled = job_yaml("pooled", MOCK_DURATION_MS="gate") + "metadata: {scheduler: {pool: one}}\n"
        alone = job_yaml("alone", MOCK_DURATION_MS="gate") + (
            "behavior: {max_active_runs: 1, overlap: queue, webhook: [{on: success, endpoints: [{url: 'http://h/'}]}]}\n"
        )
        specs = [{"path": f"{name}/job.yaml", "yaml": text} for name, text in (("pooled", pooled), ("alone", alone))]
        await agent.ok("POST", "/api/v1/projects/p/namespaces/n/jobs", {"specs": specs})
        first, _second = [[(await agent.submit(name))["id"] for _ in range(2)] for name in ("alone", "pooled")]
        attempt = await agent.running(first[0])
        await agent.until(lambda: agent.replica.table.taken.slots)
        found = await metrics(agent)
        pool = of(project="p", pool="one")
        assert (found["prime_pool_slots", pool], found["prime_pool_slots_taken", pool]) == (1, 1)
        assert found["prime_runs_waiting", of(reason="place")] == 1
        ready = {reason: found["prime_instances_ready", of(reason=reason)] for reason in ("slot", "pool", "agent")}
        assert ready == {"slot": 0, "pool": 1, "agent": 0}
        assert found["prime_instances_ready_age_seconds", of()] >= 0
        assert found["prime_table_rows", of(kind="runs")] == 4
        assert found["prime_table_rows_limit", of(kind="runs")] == 50_000
        assert (found["prime_replay_slots", of()], found["prime_replay_slots_taken", of()]) == (4, 0)
        agent.engine.release(attempt)
        await agent.ended(first[0])
        (event_id,) = agent.replica.table.rows.events
        await agent.replica.propose(c.NotDelivered(agent.replica.clock_ms(), event_id, 0, "no"))
        found = await metrics(agent)
        assert (found["prime_events_waiting", of()], found["prime_event_endpoints_failing", of()]) == (1, 1)
        assert found["prime_events_given_up_total", of()] == 0
