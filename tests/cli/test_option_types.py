"""Every option, setting and key that takes a date, a duration, a boolean or a size uses the parser for it."""

from __future__ import annotations

import re
from collections.abc import Iterator

import click
import pytest

from agent.cli import option_types
from agent.cli.main import cli
from agent.config import types
from agent.config.settings import SETTINGS
from agent.config.sources import gather
from agent.project.access_file import parse_access
from agent.schema.keys import KINDS, descriptions_of, keys_of
from tests.jobspec.written_values import PLACES

TIMED_NAME = re.compile(
    r"(^|[-_.])(at|day|date|since|until|start|end|time|times|due|expires|timeout|ttl|wait|every|delay|within|lookback"
    r"|duration|size|memory|offset|shift_by|interval|except)$"
)
TIMED_TEXT = re.compile(r"\b[0-9]+(s|m|h|d|w|[MG]i)\b|YYYY|20[0-9]{2}-[0-9]{2}|RFC 3339|\b[Ss]econds\b|\bdate\b")
WINDOW_KEYS = ("size", "offset", "shift_by")  # one function reads all windows
OTHER_KEYS = {"metadata.resource.request.cpu": "`250m` is a number of cores", "behavior.batch_size": "it counts ticks"}
OTHER_OPTIONS = {"--except", "--changed-since", "--model", "--batch-size"}  # jobs, a Git revision, dbt models, a count
TIMED_PLACEHOLDERS = {"DAY", "DATE", "TIME", "DURATION", "SECONDS", "SIZE"}


def parameters(command: click.Command, path: str) -> Iterator[tuple[str, click.Parameter]]:
    yield from ((f"{path} {parameter.opts[-1]}", parameter) for parameter in command.params)
    if isinstance(command, click.Group):
        context = click.Context(command)
        for name in command.list_commands(context):
            yield from parameters(command.get_command(context, name), f"{path} {name}")


def test_every_option_for_a_day_a_time_or_a_duration_has_one_of_the_shared_types() -> None:
    typed = []
    untyped = []
    for path, parameter in parameters(cli, "prime"):
        is_setting = path.startswith("prime agent start") and parameter.name in SETTINGS
        if is_setting or getattr(parameter, "is_flag", False) or isinstance(parameter.type, click.Choice):
            continue
        looks_timed = (
            TIMED_NAME.search(parameter.opts[-1])
            or TIMED_TEXT.search(getattr(parameter, "help", None) or "")
            or parameter.metavar in TIMED_PLACEHOLDERS
            or isinstance(parameter.type, click.DateTime | click.types.BoolParamType)
        )
        if isinstance(parameter.type, option_types.ParsedType):
            typed.append(path)
        elif looks_timed and parameter.opts[-1] not in OTHER_OPTIONS:
            untyped.append(path)
    assert untyped == []
    assert len(typed) > 50


def test_every_setting_of_these_types_reads_all_spellings() -> None:
    spellings = {
        types.TIME: ("30d", 30 * 86400),
        types.SIZE: ("20GB", 20 * 10**9),
        types.MEMORY: ("20GiB", 20 * 2**30),
        types.YES: ("N", False),
    }
    for setting in SETTINGS.values():
        if setting.kind in spellings:
            text, value = spellings[setting.kind]
            assert setting.kind.read(text) == value
        else:
            assert not isinstance(setting.default, bool | float), setting.key
            assert not re.search("_(s|ms|bytes)$", setting.field), setting.key
            assert not TIMED_NAME.search(setting.key), setting.key


@pytest.mark.parametrize("value", ['"false"', "0", '"off"', "false"])
def test_a_boolean_in_the_settings_file_may_be_quoted_or_a_digit(value: str, tmp_path) -> None:
    file = tmp_path / "prime.toml"
    file.write_text(f'data-dir = "d"\nbackup-history = {value}\n')
    loaded = gather({}, {}, file)
    assert (loaded.errors, loaded.config.backup_history) == ([], False)


def test_every_key_of_these_types_is_read_by_the_reader_or_has_a_test_of_its_spellings() -> None:
    of_windows = {f"{prefix}.{key}" for prefix in ("window", "presets.NAME.window") for key in WINDOW_KEYS}
    tested = {*PLACES, *of_windows, "tests[].at", "namespaces.NAME.max_memory", "steps.NAME.memory"}
    untested = []
    for kind in KINDS:
        for path, key in keys_of(kind).items():
            description = descriptions_of(kind).get(path)
            text = description.text if description else ""
            looks_typed = TIMED_NAME.search(path) or TIMED_TEXT.search(text) or key.default in ("true", "false")
            if looks_typed and key.value not in ("duration", "true or false") and path not in tested:
                untested.append(path)
    assert set(untested) == set(OTHER_KEYS)


def test_the_memory_of_a_policy_is_stored_as_kubernetes_spells_it() -> None:
    access = parse_access("namespaces: {p/a: {max_memory: 2 GiB}}", "access.yaml").access
    assert access.namespaces["p/a"].max_memory == "2Gi"
