"""Where attempts' logs are, that a reader misses and doubles nothing, and that errors name the path."""

from __future__ import annotations

import asyncio
import re
import threading
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from agent.store.errors import LogsError
from agent.store.logs import LogStore
from executors.base import LogLine, Stream
from executors.log_segments import Gap
from tests.framework.logs import follow, read, texts, write, writing

SEGMENT_BYTES = 16 * 1024 + 41  # the least a segment may have


@pytest.fixture
def store(tmp_path: Path) -> LogStore:
    return LogStore(tmp_path / "logs")


def test_a_log_has_its_place_by_run_instance_and_attempt(store: LogStore, tmp_path: Path) -> None:
    assert store.directory("RUN", "hook-1.x", 12) == tmp_path / "logs" / "RUN" / "hook-1.x" / "12"


@pytest.mark.parametrize(
    "name", ["", ".", "..", "../up", "a/b", "/etc", ".hidden", "a\0b", "a\nb", "x" * 256, "é" * 128, "\ud800"]
)
def test_p8_a_name_cannot_lead_out_of_the_logs(store: LogStore, name: str) -> None:
    for run, instance in ((name, "task"), ("RUN", name)):
        with pytest.raises(LogsError, match=re.escape(repr(name))):
            store.directory(run, instance, 1)


def test_attempts_count_from_one(store: LogStore) -> None:
    with pytest.raises(LogsError, match="attempt 0"):
        store.directory("RUN", "task", 0)


def test_what_was_written_is_read(store: LogStore) -> None:
    assert not store.directory("RUN", "task", 1).exists()
    assert read(store, "RUN", "task", 1) == []
    write(store, "one", "two")
    assert store.directory("RUN", "task", 1).exists()
    assert read(store, "RUN", "task", 1) == [
        LogLine(1, Stream.STDOUT, b"one"),
        LogLine(2, Stream.STDOUT, b"two"),
    ]


def test_reading_is_narrowed_by_time_stream_and_tail(store: LogStore) -> None:
    with writing(store, "RUN", "task", 1) as writer:
        for time_ns in range(1, 11):
            stream = Stream.STDERR if time_ns % 2 else Stream.STDOUT
            writer.write(stream, b"%d\n" % time_ns, time_ns)
    assert texts(read(store, "RUN", "task", 1, since_ns=8)) == ["8", "9", "10"]
    assert texts(read(store, "RUN", "task", 1, stream=Stream.STDERR, since_ns=4)) == ["5", "7", "9"]
    assert texts(read(store, "RUN", "task", 1, tail=2)) == ["9", "10"]
    assert texts(read(store, "RUN", "task", 1, tail=2, stream=Stream.STDOUT)) == ["8", "10"]
    assert texts(read(store, "RUN", "task", 1, tail=5, since_ns=9)) == ["9", "10"]
    assert texts(read(store, "RUN", "task", 1, tail=0)) == []


def test_p12_a_log_past_its_limit_shows_the_gap_also_in_its_tail(store: LogStore) -> None:
    with writing(store, "RUN", "task", 1, limit_bytes=1, segment_bytes=1) as writer:
        for time_ns in range(1, 3001):
            writer.write(Stream.STDOUT, b"%050d\n" % time_ns, time_ns)
    for tail in (None, 3000):
        records = read(store, "RUN", "task", 1, tail=tail, since_ns=0)
        assert len([record for record in records if isinstance(record, Gap)]) == 1
    assert texts(read(store, "RUN", "task", 1, tail=1)) == [f"{3000:050d}"]


def test_a_disk_that_refuses_is_an_error_with_the_path(store: LogStore, tmp_path: Path) -> None:
    (tmp_path / "logs" / "RUN").mkdir(parents=True)
    (tmp_path / "logs" / "RUN" / "task").write_text("a file where a folder should be")
    with pytest.raises(LogsError, match="RUN/task"):
        read(store, "RUN", "task", 1)
    with pytest.raises(LogsError, match="RUN/task"):
        asyncio.run(collect(follow(store, "RUN", "task", 1, ended=lambda: True)))


async def collect(records: AsyncIterator[LogLine | Gap]) -> list[LogLine | Gap]:
    return [record async for record in records]


def test_following_an_ended_attempt_gives_all_and_the_end(store: LogStore) -> None:
    write(store, "one", "two")
    found = asyncio.run(collect(follow(store, "RUN", "task", 1, ended=lambda: True, since_ns=2)))
    assert found == [LogLine(2, Stream.STDOUT, b"two")]


def test_a_quiet_log_is_looked_at_until_the_end(store: LogStore) -> None:
    answers = iter([False, False, True])
    found = asyncio.run(collect(follow(store, "RUN", "task", 1, ended=lambda: next(answers))))
    assert found == []
    assert list(answers) == []


def test_following_an_attempt_that_never_wrote_gives_the_end(store: LogStore) -> None:
    assert asyncio.run(collect(follow(store, "RUN", "task", 1, ended=lambda: True))) == []


def test_following_misses_and_doubles_nothing_across_segments_while_it_is_written(store: LogStore) -> None:
    total, done = 5000, threading.Event()

    def work() -> None:
        with writing(store, "RUN", "task", 1, segment_bytes=SEGMENT_BYTES) as writer:
            for time_ns in range(1, total + 1):
                writer.write(Stream(("stdout", "stderr")[time_ns % 2]), b"%060d\n" % time_ns, time_ns)
        done.set()

    async def main() -> list[LogLine | Gap]:
        following = asyncio.create_task(collect(follow(store, "RUN", "task", 1, ended=done.is_set)))
        await asyncio.to_thread(work)
        return await asyncio.wait_for(following, 30)

    lines = asyncio.run(main())
    assert [line.time_ns for line in lines if isinstance(line, LogLine)] == list(range(1, total + 1))
    assert len(lines) == total
    assert len(list(store.directory("RUN", "task", 1).iterdir())) > 10


def test_following_waits_for_what_comes(store: LogStore) -> None:
    async def main() -> None:
        is_ended = False
        following = follow(store, "RUN", "task", 1, ended=lambda: is_ended)
        first = asyncio.ensure_future(anext(following))
        await asyncio.sleep(0)
        with writing(store, "RUN", "task", 1) as writer:
            writer.write(Stream.STDOUT, b"one\n", 1)
            assert await asyncio.wait_for(first, 20) == LogLine(1, Stream.STDOUT, b"one")
            writer.write(Stream.STDERR, b"two\nthr", 2)
            assert await asyncio.wait_for(anext(following), 20) == LogLine(2, Stream.STDERR, b"two")
        assert await asyncio.wait_for(anext(following), 20) == LogLine(2, Stream.STDERR, b"thr", partial=True)
        is_ended = True
        with pytest.raises(StopAsyncIteration):
            await anext(following)

    asyncio.run(main())


def test_what_was_written_just_before_the_end_is_given(store: LogStore) -> None:
    write(store, "one")
    asked = 0

    def ended() -> bool:
        nonlocal asked
        asked += 1
        if asked == 2:  # between the follower's look at the log and its next question
            with writing(store, "RUN", "task", 1) as writer:
                writer.write(Stream.STDOUT, b"last words\n", 2)
        return asked >= 2

    found = asyncio.run(collect(follow(store, "RUN", "task", 1, ended=ended)))
    assert [record.data for record in found if isinstance(record, LogLine)] == [b"one", b"last words"]


def test_a_follower_that_is_cancelled_lets_go_of_the_files(store: LogStore) -> None:
    write(store, *(f"line {n}" for n in range(5000)))
    directory = store.directory("RUN", "task", 1)

    def open_here() -> list[str]:
        links = Path("/proc/self/fd").iterdir()
        return [str(link.resolve()) for link in links if link.resolve().parent == directory.resolve()]

    async def main() -> None:
        for turns in range(6):
            task = asyncio.create_task(collect(follow(store, "RUN", "task", 1, ended=lambda: False)))
            for _ in range(turns):
                await asyncio.sleep(0)
            task.cancel()
            with pytest.raises(asyncio.CancelledError):
                await task

    asyncio.run(main())
    assert open_here() == []
