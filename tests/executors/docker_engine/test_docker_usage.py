"""A container's usage from the statistics of different engines."""

import asyncio

import pytest

from executors.base import Outcome, Usage
from executors.docker_engine.docker_usage import with_usage
from tests.framework.virtual_time import in_virtual_time

CPU = {"cpu_usage": {"total_usage": 3 * 10**9}}
DOCKER = {"usage": 900, "stats": {"active_anon": 100, "inactive_anon": 20, "unevictable": 3}}
EXITED = {"cpu_stats": {"cpu_usage": {"total_usage": 0}}, "memory_stats": {}}


@pytest.mark.parametrize(
    ("memory", "usage"),
    [
        pytest.param(DOCKER, Usage(3000, "sampled", 123, "sampled"), id="docker"),
        pytest.param({"usage": 900}, Usage(3000, "sampled"), id="podman"),
        pytest.param({"usage": 900, "stats": None}, Usage(3000, "sampled"), id="null"),
    ],
)
@in_virtual_time
async def test_cpu_time_is_recorded_whether_or_not_the_engine_itemises_memory(memory, usage):
    samples = [{"cpu_stats": CPU, "memory_stats": memory}, EXITED]
    end = asyncio.get_running_loop().create_future()

    async def stats():
        if len(samples) == 1:
            end.set_result(Outcome(0, None))
        return samples.pop(0)

    assert (await with_usage(end, stats)).usage == usage
