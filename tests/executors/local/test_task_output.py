"""The output of local attempts: in the order in which it was written, and as soon as it is there."""

from __future__ import annotations

import asyncio
import os
import signal
import sys

import pytest

from executors.base import Stream
from tests.executors.contract import AT_GATE, content, in_loop, lines_of, run, shell_release, until_seen
from tests.executors.processes import Processes, record_of

pytestmark = pytest.mark.system


OUT, ERR = Stream.STDOUT, Stream.STDERR


@in_loop
async def test_both_streams_keep_the_order_in_which_they_were_written(processes: Processes) -> None:
    async with processes.executor() as executor:
        spec = processes.spec('for i in $(seq 500); do echo "$i"; echo "$i" >&2; [ $((i % 3)) = 0 ] || echo "$i"; done')
        await run(executor, spec)
        expected = [(i, stream) for i in range(1, 501) for stream in ([OUT, ERR] if i % 3 == 0 else [OUT, ERR, OUT])]
        assert [(int(line.data), line.stream) for line in await lines_of(executor, spec)] == expected


@in_loop
async def test_an_error_after_much_output_comes_after_it(processes: Processes) -> None:
    async with processes.executor() as executor:
        spec = processes.spec("seq 200000; echo failed >&2; exit 1")
        await run(executor, spec)
        lines = await lines_of(executor, spec)
        assert len(lines) == 200_001
        assert (lines[-1].stream, lines[-1].data) == (ERR, b"failed")


@in_loop
async def test_output_without_a_line_end_is_seen_while_the_task_runs(processes: Processes) -> None:
    async with processes.executor() as executor:
        spec = processes.spec(f"printf 'copying ... '\n{AT_GATE}printf '\\rdone'; echo; printf end")
        await executor.start(spec)
        await until_seen(executor, spec, b"copying ... ")
        await shell_release(spec)
        await executor.wait(spec.name, spec.directory)
        assert content(await lines_of(executor, spec), OUT) == b"copying ... \rdone\nend"


@in_loop
async def test_a_stream_that_is_opened_again_stays_the_same(processes: Processes) -> None:
    async with processes.executor() as executor:
        spec = processes.spec("echo a > /dev/stderr; echo b > /dev/stdout; echo c >&2")
        await run(executor, spec)
        lines = await lines_of(executor, spec)
        assert (content(lines, OUT), content(lines, ERR)) == (b"b\n", b"a\nc\n")


@in_loop
async def test_a_program_that_does_not_wait_for_its_reader_loses_nothing(processes: Processes) -> None:
    """As ssh and some runtimes do. Its other writes fail if the pipe is full."""
    write = """
import os
os.set_blocking(1, False)
os.write(1, b"first\\n")
with open("in/gate") as gate: gate.read()
for number in range(2000): os.write(1, b"%d\\n" % number)
"""
    async with processes.executor() as executor:
        spec = processes.spec(f"exec {sys.executable} -c '{write}'")
        await executor.start(spec)
        await until_seen(executor, spec, b"first")  # the supervisor has then seen that the pipe does not block
        await shell_release(spec)
        assert (await executor.wait(spec.name, spec.directory)).succeeded
        assert len(await lines_of(executor, spec)) == 2001


@in_loop
async def test_an_error_after_much_output_comes_after_it_though_the_supervisor_has_paused(processes: Processes) -> None:
    """As on a busy machine: its pauses are none of the task's."""
    async with processes.executor() as executor:
        spec = processes.spec("seq 300000; echo failed >&2; exit 1")
        await executor.start(spec)
        ended = asyncio.create_task(executor.wait(spec.name, spec.directory))
        while not ended.done():
            os.kill(record_of(spec).pid, signal.SIGSTOP)
            await asyncio.sleep(0.03)
            os.kill(record_of(spec).pid, signal.SIGCONT)
            await asyncio.sleep(0.03)
        assert (await lines_of(executor, spec))[-1].data == b"failed"
