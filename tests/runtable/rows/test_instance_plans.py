"""Settings that an instance plan stores among its exit codes do not interfere with each other."""

import pytest
from msgspec.structs import replace

from agent.runtable.rows.model import DISCARD_MARKS, LIMIT_MARK
from tests.runtable.builders import task


@pytest.mark.parametrize("discards_steps", [None, False, True])
@pytest.mark.parametrize("memory_bytes", [0, 1, 2**40])
@pytest.mark.parametrize("max_active", [0, 3])
def test_each_setting_reads_back_alongside_the_others(discards_steps, memory_bytes, max_active):
    codes = [99]
    if discards_steps is not None:
        codes.append(DISCARD_MARKS[discards_steps])
    if max_active:
        codes.append(LIMIT_MARK + max_active)
    plan = replace(task(), skip_exit_codes=tuple(codes)).with_memory(memory_bytes)
    assert (plan.discards_steps, plan.memory_bytes, plan.max_active) == (discards_steps, memory_bytes, max_active)
    assert plan.with_memory(0).skip_exit_codes == tuple(codes)
