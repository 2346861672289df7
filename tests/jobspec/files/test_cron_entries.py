"""Entries of `cron` with their own params: what they set and imply, and what they conflict with."""

from __future__ import annotations

import json
from datetime import UTC, datetime

import pytest

from agent.jobspec import cron_entries
from agent.jobspec.bundle import Bundle, used_plugins
from agent.jobspec.files.job import ParsedJob, dump_job, parse_job
from agent.jobspec.jobspec import JobSpec
from agent.jobspec.needed_ticks import past_kind
from agent.jobspec.render.resources import tried_resources
from agent.jobspec.ticks import next_ticks
from agent.jobspec.timing.coincidence import shared_time

NORTH = {"cron": "0 12 * * *", "params": {"school": "north"}}
SCHOOL = {"school": {"choices": ["north", "south"], "required": False}}
JOB = {"version": 3, "name": "load", "owner": "me", "run": "load", "params": SCHOOL, "cron": ["0 3 * * *", NORTH]}
MARCH = datetime(2026, 3, 2, tzinfo=UTC)
INTERVAL = "schedule.interval"


def parsed(**keys: object) -> ParsedJob:
    return parse_job(json.dumps({key: value for key, value in (JOB | keys).items() if value is not None}), "job.yaml")


def job_of(**keys: object) -> JobSpec:
    found = parsed(**keys)
    assert found.problems == ()
    return found.job


def setting(param: dict[str, object], value: object) -> dict[str, object]:
    return {"params": {"one": param}, "cron": [{"cron": "@daily", "params": {"one": value}}]}


def test_each_tick_has_the_params_of_its_entry() -> None:
    job = job_of(timezone="Asia/Tokyo")
    ticks = next_ticks(job, MARCH, 2)
    assert [tick.hour for tick in ticks] == [3, 18]
    assert cron_entries.params_at(job, [*ticks, MARCH]) == [{"school": "north"}, {}, {}]
    assert cron_entries.entry_at(job, MARCH) is None
    assert [entry.cron for entry in cron_entries.entries_within(job, MARCH, ticks[0])] == [NORTH["cron"]]


def test_entries_need_every_tick_and_take_turns_without_a_start_date() -> None:
    job = job_of()
    assert not past_kind(job).closes_earlier
    assert (job.behavior.max_active_runs, job.behavior.overlap, job.behavior.on_stale) == (1, None, "ignore")
    assert job_of(behavior={"overlap": "allow"}).behavior.max_active_runs is None


def test_entries_without_params_are_an_ordinary_list() -> None:
    written = ["0 3 * * *", {"cron": "0 12 * * *", "params": {"school": None}}]
    assert job_of(cron=written) == job_of(cron=["0 3 * * *", "0 12 * * *"])


@pytest.mark.parametrize(
    ("param", "written", "value"),
    [
        ({}, "St Mary's & $Co", "St Mary's & $Co"),
        ({"default": "all"}, "", ""),
        ({"type": "integer"}, " 7", 7),
        ({"type": "boolean"}, "yes", True),
        ({"type": "date"}, "2026-03-01", "2026-03-01"),
        ({"multiple": True}, ["a, b", "c"], ["a, b", "c"]),
        ({"type": "json"}, {"a": {"b": [1, "2"]}}, {"a": {"b": [1, "2"]}}),
        ({"type": "json"}, '"7"', "7"),
    ],
)
def test_a_value_gets_its_params_type_and_survives_a_dump(param: dict, written: object, value: object) -> None:
    job = job_of(**setting(param, written), schedule={"except": ["2026-12-25", "2026-12-26"]})
    assert cron_entries.params_at(job, [MARCH]) == [{"one": value}]
    assert parse_job(dump_job(job), "job.yaml").job == job
    assert cron_entries.is_constant(job, "one", written if isinstance(written, str | list) else json.dumps(written))
    assert not cron_entries.is_constant(job, "one", "other")
    assert not cron_entries.is_constant(job, "two", written)


def test_params_are_shown_as_words_for_a_shell() -> None:
    assert cron_entries.shown({"school": "St Mary", "ids": [1], "full": True}) == "school='St Mary' ids='[1]' full=true"


def test_a_job_reads_and_writes_the_tables_of_all_its_entries() -> None:
    south = {"cron": "0 13 * * *", "params": {"school": "south"}}
    job = job_of(cron=[NORTH, south], reads=["raw.{{ .params.school }}"])
    bundle = Bundle(job=job, project="p", namespace="n", plugins=used_plugins(job, {}))
    assert [one.params for one in cron_entries.scheduled_bundles(bundle)] == [NORTH["params"], south["params"]]
    assert [name.rpartition(".")[2] for name in tried_resources(bundle, MARCH, {}, {}).sources] == ["north", "south"]
    assert cron_entries.names_set(job) == {"school"}


@pytest.mark.parametrize(
    ("keys", "key"),
    [
        ({"cron": NORTH}, INTERVAL),
        ({"cron": [NORTH, ["@daily"]]}, f"{INTERVAL}[1]"),
        ({"cron": [{"params": {"school": "north"}}]}, f"{INTERVAL}[0].cron"),
        ({"cron": [NORTH | {"cron": "0 25 * * *"}]}, INTERVAL),
        ({"cron": [NORTH | {"timezone": "Asia/Tokyo"}]}, f"{INTERVAL}[0].timezone"),
        ({"cron": [NORTH | {"params": {"schol": "north"}}]}, f"{INTERVAL}[0].params.schol"),
        ({"cron": [NORTH | {"params": {"school": "west"}}]}, f"{INTERVAL}[0].params.school"),
        (setting({"default": "a"}, None), f"{INTERVAL}[0].params.one"),
        (setting({"type": "file", "required": False}, "a.csv"), f"{INTERVAL}[0].params.one"),
        (setting({}, "{{ .DSTART }}"), f"{INTERVAL}[0].params.one"),
        (setting({"type": "json"}, {"days": ["{{ .DSTART }}"]}), f"{INTERVAL}[0].params.one"),
        ({"params": {"school": {}}}, INTERVAL),
        ({"revision": 2}, "revision"),
    ],
)
def test_a_mistake_in_an_entry_is_reported_at_its_key(keys: dict, key: str) -> None:
    assert [problem.key for problem in parsed(**keys).problems] == [key]


@pytest.mark.parametrize(
    "keys",
    [
        {"cron": [NORTH, "@every 7h"]},
        {"cron": [NORTH | {"cron": "@once"}]},
        {"cron": [NORTH | {"cron": "@continuous"}]},
        {"cron": [NORTH | {"cron": "@daily except 2026-12-25"}]},
        {"cron": [NORTH, "@hourly"]},
        {"times": ["2026-03-01T00:00"]},
        {"run": None, "steps": {"load": {"task": "python", "config": {"PRIME_AIRFLOW": "task load"}}}},
        {"window": "1d"},
        {"window": "incremental"},
        {"version": 1},
        {"state": {"last": 0}},
        {"partitions": ["eu"]},
        {"task": {"latest_only": True}},
        {"lookback": "3d"},
        {"on_stale": "run"},
        *({"behavior": {key: True}} for key in ("catch_up", "depends_on_past")),
        *({"behavior": {"overlap": overlap}} for overlap in ("skip", "cancel_previous", "latest")),
        {"behavior": {"needs_ticks": "latest"}},
        {"behavior": {"disable_after": 3}},
    ],
    ids=json.dumps,
)
def test_an_unsupported_combination_is_rejected_with_an_alternative(keys: dict) -> None:
    found = parsed(start="2026-01-01", **keys)
    assert found.job is None
    assert [problem.key for problem in found.problems if problem.hint and problem.key == INTERVAL] == [INTERVAL]


def test_entries_with_the_same_params_may_coincide() -> None:
    job = job_of(params={"school": {"default": "north"}}, cron=["@hourly", NORTH])
    assert cron_entries.entry_at(job, MARCH.replace(hour=12)) is not None


@pytest.mark.parametrize(
    ("one", "other", "location", "shared"),
    [
        ("0 3 * * MON", "0 3 * * TUE", "UTC", None),
        ("0 3 1 * *", "0 3 L * *", "Europe/Berlin", None),
        ("*/2 * * * *", "1-59/2 * * * *", "Europe/Berlin", None),
        ("30 2 * * *", "30 3 * * *", "UTC", None),
        ("30 2 * * MON", "30 3 * * *", "Europe/Berlin", None),
        ("@daily", "0 * * * *", "UTC", "01-01 00:00"),
        ("0 3 29 2 *", "0 3 * * SUN#5", "UTC", "02-29 03:00"),
        ("30 2 * * *", "30 3 * * *", "Europe/Berlin", "03-26 03:30"),
        ("0 3 * * *", "0 2 * * *", "America/New_York", "03-12 03:00"),
    ],
)
def test_expressions_coincide_on_rare_days_and_at_clock_changes(one: str, other: str, location: str, shared) -> None:
    at = shared_time(one, other, location)
    assert (at and f"{at:%m-%d %H:%M}") == shared
