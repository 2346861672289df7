"""The secrets of an attempt are in neither its log nor its message, whichever agent copies its output."""

from __future__ import annotations

import random
from collections.abc import AsyncIterator, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from msgspec import structs

from agent.runtable import commands as c
from agent.runtable.rows.model import Limits
from agent.security.keyring import Keyring
from agent.worker.attempt_runner import NOT_COPIED
from agent.worker.log_copier import copy_logs, with_masks
from agent.worker.start.masked_secrets import UNKNOWN, note_of, values_in
from executors import log_segments
from executors.base import AttemptSpec, LogLine, Started, Stream
from executors.log_writer import SegmentWriter
from executors.masking import Masker
from executors.mock import MockEngine, MockExecutor
from tests.api.harness import AGENT, Prime, in_loop, job_yaml, prime
from tests.executors.shared_mock import SharedMockExecutor
from tests.framework.blobs import readable
from tests.framework.effort import effort
from tests.framework.masks import PEM, TOKEN, random_case
from tests.framework.waiting import async_until
from tests.worker.fixtures import attempts, kill, message_of, name_of, records, run_task, start

USED = "{{ .secret.TOKEN }}"
PRINTS = {"MOCK_OUTPUT": f"before {USED}\n", "MOCK_OUTPUT_AT_END": f"after {USED}\n"}


async def set_secret(agent: Prime, value: str, name: str = "TOKEN") -> None:
    await agent.ok("PUT", "/api/v1/projects/p", {})
    await agent.ok("PUT", f"/api/v1/projects/p/secrets/{name}", {"value": value})


async def released(agent: Prime, run: Any) -> list[str]:
    """Let the run's task end, and return its log."""
    agent.engine.release(name_of(agent, run))
    await agent.ended(run["id"])
    return records(agent, run)


@in_loop
async def test_each_instance_has_its_own_secrets_masked_and_no_others(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await set_secret(agent, TOKEN)
        await set_secret(agent, PEM, "KEY")
        await set_secret(agent, "unread by it", "OTHER")
        hook = "hooks: [{name: container, instance: h, executor: mock, config: {IMAGE: x, MOCK_ERRORS: '%s'}}]"
        text = job_yaml(hooks=hook % "{{ .secret.KEY }}", MOCK_OUTPUT=f"{USED}, unread by it\n")
        await agent.ok("POST", "/api/v1/projects/p/namespaces/n/jobs", {"specs": [{"path": "j.yaml", "yaml": text}]})
        run = await agent.ended((await agent.submit())["id"])
        assert records(agent, run) == ["***, unread by it"]
        of_hook = log_segments.read(agent.logs.directory(run["id"], "h", 1))
        assert [line.data for line in of_hook if isinstance(line, LogLine)] == [b"***"] * 4


@in_loop
async def test_a_restarted_agent_masks_the_values_of_the_start_and_has_stored_none_in_plain(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await set_secret(agent, TOKEN)
        run, _name = await run_task(agent, **PRINTS)
        await async_until(lambda: records(agent, run))
        await kill(agent)
        files = [one for one in tmp_path.rglob("*") if one.is_file()]
        assert [one.name for one in files if TOKEN.encode() in readable(one)] == [".secret"]
        await set_secret(agent, "another value")
        start(agent)
        assert await released(agent, run) == ["before ***", "after ***"]


@in_loop
async def test_a_short_password_is_masked_and_a_short_setting_is_not(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await set_secret(agent, "k7Qm")
        await set_secret(agent, "true", "USE_AUTH")
        run, _name = await run_task(agent, MOCK_OUTPUT=f"etl:{USED}@db {{{{ .secret.USE_AUTH }}}}\n")
        assert await released(agent, run) == ["etl:***@db true"]


@in_loop
async def test_a_limit_that_an_earlier_release_stored_cannot_turn_masking_off(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        await set_secret(agent, TOKEN)
        await agent.replica.propose(c.SetLimits(agent.replica.clock_ms(), Limits(), ("mask_secrets",), ""))
        run, _name = await run_task(agent, **PRINTS)
        assert await released(agent, run) == ["before ***", "after ***"]


@in_loop
async def test_a_message_of_the_engine_is_masked(tmp_path: Path) -> None:
    class Quoting(MockExecutor):
        async def wait(self, name: str, directory: Path) -> Any:
            return replace(await super().wait(name, directory), message=f"last words: {TOKEN}, {TOKEN[:9]}")

    async with prime(tmp_path) as agent:
        await kill(agent)
        start(agent, Quoting(agent.engine))
        await set_secret(agent, TOKEN)
        await agent.apply(PASSWORD=USED)
        assert message_of(await agent.ended((await agent.submit())["id"])) == "last words: ***, ***"


# -- adoption ----------------------------------------------------------------------------------------------------------


class Noting(SharedMockExecutor):
    """An engine that keeps the note of an attempt, as a pod does."""

    async def adopt(self, name: str, directory: Path, facts: Any) -> Started | None:
        found = await super().adopt(name, directory, facts)
        return found and replace(found, masked_note=self.engine.attempts[name].spec.masked_note)


async def begun_elsewhere(agent: Prime, executor: SharedMockExecutor) -> Any:
    """Return a run whose task prints TOKEN on another agent."""

    async def say(command: Any) -> None:
        assert (await agent.replica.propose(command)).ok

    await kill(agent)
    start(agent, executor)
    now_ms = agent.replica.clock_ms()
    row = agent.replica.table.rows.agents[AGENT]
    row = structs.replace(row, unfenceable=("mock",), adoptable={"mock": executor.engine_id})
    await say(c.AgentUp(now_ms, row))
    await say(c.AgentUp(now_ms, structs.replace(row, id="other", node=2)))
    await say(c.AgentDraining(now_ms, AGENT, on=True))
    await set_secret(agent, TOKEN)
    await agent.apply(**PRINTS)
    run = await agent.submit()
    await agent.until(lambda: attempts(agent, run))
    await say(c.AgentDraining(now_ms, AGENT, on=False))
    name, environment = name_of(agent, run), {key: text.replace(USED, TOKEN) for key, text in PRINTS.items()}
    note = note_of([TOKEN], agent.service.context.keyring, name)
    environment["MOCK_DURATION_MS"] = "gate"
    agent.engine.start(AttemptSpec(name, Path(), Path(), environment=environment, masked_note=note))
    return run


@pytest.mark.parametrize(("kind", "value"), [(Noting, "another value"), (SharedMockExecutor, TOKEN)])
@in_loop
async def test_an_adopting_agent_masks_the_values_of_the_note_or_else_the_current_ones(
    tmp_path: Path, kind: type[SharedMockExecutor], value: str
) -> None:
    async with prime(tmp_path) as agent:
        run = await begun_elsewhere(agent, kind(agent.engine))
        await set_secret(agent, value)
        await agent.replica.propose(c.AgentLost(agent.replica.clock_ms(), "other", 1))
        assert await released(agent, run) == ["before ***", "after ***"]


@in_loop
async def test_no_output_is_copied_while_the_values_to_mask_are_unknown(tmp_path: Path) -> None:
    async with prime(tmp_path) as agent:
        run = await begun_elsewhere(agent, SharedMockExecutor(agent.engine))
        secrets = agent.replica.table.rows.secrets
        secrets["p//TOKEN"] = structs.replace(secrets["p//TOKEN"], ciphertext=b"of another key")
        await agent.replica.propose(c.AgentLost(agent.replica.clock_ms(), "other", 1))
        assert await released(agent, run) == []
        ended = await agent.ended(run["id"])
        assert (ended["state"], message_of(ended)) == ("success", NOT_COPIED)


def test_a_note_opens_only_with_its_key_and_for_its_attempt() -> None:
    keyring, other = Keyring([bytes(32)]), Keyring([b"k" * 32])
    note = note_of([TOKEN, PEM], keyring, "a")
    assert values_in(note, keyring, "a") == (TOKEN, PEM)
    assert [values_in(*case) for case in ((note, keyring, "b"), (note, other, "a"), ("x", keyring, "a"))] == [None] * 3
    keyring.seal_with(None)
    assert (note_of([], keyring, "a"), note_of([TOKEN], keyring, "a")) == ("", UNKNOWN)
    assert (values_in("", keyring, "a"), values_in(UNKNOWN, keyring, "a")) == ((), None)


# -- the copy ----------------------------------------------------------------------------------------------------------


class Recorded(MockExecutor):
    """An engine whose log is given."""

    def __init__(self, lines: Sequence[LogLine]) -> None:
        super().__init__(MockEngine())
        self._lines = lines

    async def logs(
        self, name: str, directory: Path, since_ns: int = 0, *, follow: bool = False
    ) -> AsyncIterator[LogLine]:
        for line in self._lines:
            if line.time_ns >= since_ns:
                yield line


def interleaved(chance: random.Random, chunks: list[bytes]) -> list[LogLine]:
    """Return records in which each stream has these chunks. Many share a time."""
    pieces = [piece for chunk in chunks for piece in chunk.splitlines(keepends=True)]
    left = {stream: iter(pieces) for stream in Stream}
    lines, time_ns = [], 1
    for stream in chance.sample([*Stream] * len(pieces), 2 * len(pieces)):
        piece, time_ns = next(left[stream]), time_ns + chance.randint(0, 1)
        lines.append(LogLine(time_ns, stream, piece.removesuffix(b"\n"), partial=not piece.endswith(b"\n")))
    return lines


def text_of(lines: Sequence[Any], stream: Stream) -> bytes:
    return b"".join(line.data + b"\n" * (not line.partial) for line in lines if line.stream is stream)


@in_loop
async def test_a_masked_copy_that_stopped_after_any_record_continues_without_loss_or_repetition(tmp_path: Path) -> None:
    for seed in range(effort(short=60, long=1500)):
        chance, target = random.Random(seed), tmp_path / str(seed)
        values, chunks = random_case(chance)
        engine = Recorded(interleaved(chance, chunks))
        whole = [line async for line in with_masks(engine.logs("", target), values)]
        masker = Masker(values)
        assert {text_of(whole, stream) for stream in Stream} == {masker.feed(b"".join(chunks)) + masker.finish()}, seed
        with SegmentWriter(target, limit_bytes=1 << 20) as writer:
            for line in whole[: chance.randint(0, len(whole))]:
                writer.write_line(line)
        await copy_logs(engine, "", target, target, 1 << 20, values)
        assert list(log_segments.read(target)) == whole, seed


@in_loop
async def test_a_value_in_two_full_records_is_masked_and_copied_once(tmp_path: Path) -> None:
    size = log_segments.RECORD_BYTES
    line = b"x" * (size - 5) + TOKEN.encode() + b"y" * (size - 17) + TOKEN[:5].encode() + b"z" * size
    engine = Recorded([LogLine(1, Stream.STDOUT, line[at : at + size], at < 2 * size) for at in (0, size, 2 * size)])
    for _ in range(2):
        await copy_logs(engine, "", tmp_path, tmp_path, 1 << 20, [TOKEN])
        assert text_of(list(log_segments.read(tmp_path)), Stream.STDOUT) == line.replace(TOKEN.encode(), b"***") + b"\n"
