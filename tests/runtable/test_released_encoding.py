"""Commands and rows can gain fields without changing what earlier releases' rules store."""

import msgspec
import pytest

from agent.migrations import released
from agent.migrations.released.encoding import released_fields
from agent.runtable import codec, levels
from tests.releases.fields import current_fields
from tests.releases.logs import RELEASES, kept


@pytest.mark.parametrize("level", released.LEVELS)
def test_new_fields_come_after_all_released_fields(level):
    current = current_fields()
    recorded = released_fields(level)
    assert {name: current[name][: len(fields)] for name, fields in recorded.items()} == recorded


def test_the_previous_releases_rules_encode_its_recorded_commands_without_newer_fields():
    encode = released.rules(levels.PREVIOUS).codec.encode
    entries = {data for played in kept(RELEASES[-1]) for data in played.log}
    commands = {data: command for data in entries if (command := codec.decode(data))}
    assert len(commands) > 2000
    for data, command in commands.items():
        # Some recorded commands hold integers in float fields, which every release re-encodes as floats.
        assert msgspec.msgpack.decode(encode(command)[1:]) == msgspec.msgpack.decode(data[1:])
