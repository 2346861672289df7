import msgspec
import pytest
from msgspec.structs import replace

from agent.migrations import later_fields
from agent.runtable.rows.model import InstancePlan
from tests.runtable.builders import Driver, task

RELEASED_FIELDS = InstancePlan.__struct_fields__.index("is_result")
DEFAULTS = {"is_result": False, "discards_steps": None, "memory_bytes": 0, "max_active": 0}


@pytest.mark.parametrize(
    ("fields", "marks"),
    [
        ({}, ()),
        ({"is_result": True, "max_active": 3}, (1000, 2**32 + 3)),
        ({"discards_steps": True}, (1001,)),
        ({"discards_steps": False, "memory_bytes": 2**33, "max_active": 1}, (1002, -(2**32) - 2**33, 2**32 + 1)),
    ],
)
def test_a_plan_stored_by_an_earlier_release_gets_its_fields_from_its_marks(fields, marks):
    stored = msgspec.to_builtins(task(skip_exit_codes=(99, *marks)))[:RELEASED_FIELDS]
    plan = msgspec.msgpack.decode(msgspec.msgpack.encode(stored), type=InstancePlan)
    assert {name: getattr(plan, name) for name in DEFAULTS} == DEFAULTS | fields


def test_the_decoded_fields_do_not_count_towards_the_table_size():
    driver = Driver().found()
    driver.submit(task())
    run = driver.run()

    def counted():
        return len(msgspec.msgpack.encode(run)) - later_fields.uncounted_bytes(run, later_fields.LAST_LEVEL)

    before = counted()
    run = replace(run, instances=[replace(run.instances[0], plan=replace(task(), memory_bytes=2**33, max_active=300))])
    assert counted() == before
