"""Settings that an instance plan stores among its exit codes do not interfere with each other."""

import pytest
from msgspec.structs import replace

from agent.runtable.rows.plan_options import PlanOptions, pack_options, unpack_options
from tests.runtable.builders import task


@pytest.mark.parametrize("discards_steps", [None, False, True])
@pytest.mark.parametrize("memory_bytes", [0, 1, 2**40])
@pytest.mark.parametrize("max_active", [0, 3])
def test_each_setting_reads_back_alongside_the_others(discards_steps, memory_bytes, max_active):
    options = PlanOptions(max_active=max_active, memory_bytes=memory_bytes, discards_steps=discards_steps)
    plan = replace(task(), skip_exit_codes=pack_options([99], options))
    assert (plan.is_result, plan.max_active, plan.memory_bytes, plan.discards_steps) == options
    assert plan.with_memory(0).skip_exit_codes == pack_options([99], options._replace(memory_bytes=0))


def test_released_options_keep_their_encoding():
    assert pack_options([99], PlanOptions()) == (99,)
    assert pack_options([99], PlanOptions(is_result=True, max_active=3)) == (99, 1000, 2**32 + 3)


def test_a_plan_without_exit_codes_has_the_default_options():
    unpack_options.cache_clear()
    assert unpack_options(()) == PlanOptions()
