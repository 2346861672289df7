"""The peak memory and CPU time of local attempts of known size."""

from __future__ import annotations

import sys

import pytest

from executors.base import Usage
from tests.executors.contract import MIB, in_loop, run
from tests.executors.processes import Processes

pytestmark = pytest.mark.system

HOLD_S = 4  # longer than a stall and the pause after a costly sample, so that a sample sees it


async def usage_of(processes: Processes, program: str, around: str = "exec {}") -> Usage:
    """Run a program, and check its CPU time against what it reads itself: filling memory takes a varying amount."""
    program = f"""
import os, time
def compute(seconds):
    while time.process_time() < seconds: pass
def report():
    with open("counting", "w") as file: file.write(str(sum(os.times()[:4])))
    os.rename("counting", "cpu")
{program}
report()
"""
    async with processes.executor() as executor:
        outcome = await run(executor, processes.spec(around.format(f"{sys.executable} -S -c '{program}'")))
    assert outcome.succeeded
    assert outcome.usage is not None
    assert outcome.usage.cpu_ms == pytest.approx(
        1000 * float((processes.specs[0].directory / "cpu").read_text()), rel=0.25
    )
    return outcome.usage


def about(value: float) -> object:
    return pytest.approx(value, rel=0.25)


@pytest.mark.parametrize("around", ["exec {}", "{}; true"])
@in_loop
async def test_the_kernel_reports_even_a_brief_peak(processes: Processes, around: str) -> None:
    usage = await usage_of(processes, 'len(b"x" * (150 << 20)); compute(1)', around)
    assert usage.peak_memory_bytes == about(150 * MIB)
    assert (usage.memory_source, usage.cpu_source) == ("kernel", "kernel")


@in_loop
async def test_four_children_add_up_and_what_they_share_counts_once(processes: Processes) -> None:
    program = f"""
shared = b"x" * (80 << 20)
ready, tell = os.pipe()
release, hold = os.pipe()
for _ in range(4):
    if not os.fork():
        own = b"y" * (50 << 20)
        compute(0.5)
        os.write(tell, b".")
        os.read(release, 1)
        os._exit(0)
for _ in range(4): os.read(ready, 1)
time.sleep({HOLD_S})
os.write(hold, b"....")
for _ in range(4): os.wait()
"""
    usage = await usage_of(processes, program)
    assert usage.peak_memory_bytes == about(280 * MIB)
    assert (usage.memory_source, usage.cpu_source) == ("sampled", "kernel")


@in_loop
async def test_a_process_that_is_left_behind_counts(processes: Processes) -> None:
    program = 'data = b"x" * (100 << 20); compute(1); report(); time.sleep(300)'
    usage = await usage_of(processes, program, "{} & until [ -e cpu ]; do sleep 0.5; done")
    assert usage.peak_memory_bytes == about(100 * MIB)
    assert (usage.memory_source, usage.cpu_source) == ("sampled", "sampled")


@in_loop
async def test_a_mapped_file_does_not_count(processes: Processes) -> None:
    program = f"""
import mmap, tempfile
data = b"x" * (100 << 20)
with tempfile.TemporaryFile(dir="/var/tmp") as file:
    file.truncate(200 << 20)
    pages = mmap.mmap(file.fileno(), 0, prot=mmap.PROT_READ)
    sum(pages[at] for at in range(0, len(pages), 4096))
    time.sleep({HOLD_S})
compute(1)
"""
    assert (await usage_of(processes, program)).peak_memory_bytes == about(100 * MIB)


@in_loop
async def test_a_tiny_task_is_not_charged_with_the_memory_of_its_supervisor(processes: Processes) -> None:
    async with processes.executor() as executor:
        usage = (await run(executor, processes.spec("true"))).usage
    assert usage is not None
    assert (usage.peak_memory_bytes or 0) < 4 * MIB  # unknown, unless it was slow enough for a sample
