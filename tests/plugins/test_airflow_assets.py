"""Sets of updates of assets, the events that fit into a run or a history, and the delays of retries."""

import json

import pytest

from agent.plugins.programs.airflow import assets, names, past_events, pending_sets
from agent.plugins.programs.airflow.stand_in import retry_delay
from agent.project.airflow.consumers import consumers_of
from agent.project.airflow.facts import Dag, Task, Timing
from prime._dag_assets import RUN_BYTES_MAX


def event(uri: str, extra: str = "") -> dict:
    return {"asset": {"uri": uri}, "extra": extra}


@pytest.mark.parametrize(
    ("condition", "updates", "sets"),
    [
        (["all", "a", "b"], "a a b b a b", ["aab", "ba"]),
        (["all", "a", "b"], "a ba a", ["aba"]),  # two updates in one millisecond
        (["any", "c", ["all", "a", "b"]], "c a c b a", ["c", "ac", "ba"]),
        (["all", ["any", "a", "b"], "c"], "a b c c", ["abc"]),
    ],
)
def test_each_update_belongs_to_one_set(condition: list, updates: str, sets: list[str]) -> None:
    stamped = [(at, {"events": [event(uri)]}) for at, uris in enumerate(updates.split()) for uri in uris]
    found = list(assets.complete_sets(condition, stamped))
    assert ["".join(one["events"][0]["asset"]["uri"] for one in taken) for _, taken in found] == sets
    later = [one for one in stamped if one[0] > found[0][0]]  # as a step that begins after the first set
    assert list(assets.complete_sets(condition, later)) == found[1:]


def test_a_large_set_keeps_its_newest_events_and_one_of_each_asset() -> None:
    events = [event("rare"), *(event("frequent", f"{number:01000}") for number in range(500))]
    first, *others = kept = assets.newest_that_fit(events)
    assert (first, others) == (events[0], events[-len(others) :])
    assert RUN_BYTES_MAX - 2000 < len(json.dumps(kept, separators=(",", ":"))) <= RUN_BYTES_MAX + 1


def test_an_asset_gets_the_folders_of_the_next_task_and_other_values_stay() -> None:
    def message(home: str, inputs: str) -> dict:
        asset = {"name": f"{inputs}/a", "uri": f"file://{home}/b", "extra": {"uri": "/one/c"}}
        return {"outlet_events": [{"dest_asset_key": asset}], "value": {"uri": "/one/d"}}

    stored = names.AssetNames({"/one/.project": "/~p", "/one": "/~h"}).stored(message("/one", "/one/.project"))
    assert names.AssetNames({"/in": "/~p", "/two": "/~h"}).local(stored) == message("/two", "/in")


def test_only_a_condition_with_and_needs_its_producers() -> None:
    def dag(name: str, condition: object = None, *outlets: str) -> Dag:
        tasks = {"t": Task(step="t", outlets=outlets)}
        return Dag(dag_id=name, job=name, file="", tasks=tasks, schedule=Timing(condition=condition))

    conditions = {"one": ["all", "a"], "either": ["any", "a", "b"], "nested": ["any", "c", ["all", "a", "b"]]}
    found = consumers_of(
        [dag("writes", None, "a"), dag("other", None, "z"), *(dag(*one) for one in conditions.items())]
    )
    assert {name: one.producers for name, one in found.items()} == {
        "one": (),
        "either": (),
        "nested": (("writes", "t"),),
    }


@pytest.mark.parametrize(
    ("given", "least_s", "most_s"),
    [
        ((0, 10, 3, None), 10, 19),
        ((2, 10, 3, None), 90, 179),
        ((2, 10, 3, 60), 60, 60),
        ((98, 1, 1e9, None), 86400, 86400),
    ],
)
def test_the_delay_of_a_retry_grows_by_its_factor(given: tuple, least_s: int, most_s: int) -> None:
    assert all(least_s <= retry_delay(*given).total_seconds() <= most_s for _ in range(50))


def entry(second: int, key: str | None = None, extra: str = "{}") -> dict:
    at = f"2026-03-02T00:00:{second:02}+00:00"
    return {**event("a", extra), "source": ["d", f"run{second}", "t", -1], "at": at, "update": str(second), "key": key}


def test_a_history_takes_each_update_once_in_order_and_notes_what_it_drops() -> None:
    history = {"events": [], "dropped": None}
    for second in (1, 2, 1, 3):
        history = past_events.with_entries(history, [entry(second)])
    assert history == {"events": [entry(1), entry(2), entry(3)], "dropped": None}
    large = [entry(second, extra=json.dumps("x" * 100_000)) for second in (4, 5, 6)]
    for one in large:
        history = past_events.with_entries(history, [one])
    assert history == {"events": large[1:], "dropped": large[0]["at"]}


def test_an_update_that_was_overtaken_is_dated_after_the_newest_event() -> None:
    history = past_events.with_entries({"events": [entry(2)], "dropped": None}, [entry(1, "eu"), entry(1, "us")])
    at = "2026-03-02T00:00:02.000001+00:00"
    assert history["events"] == [entry(2), {**entry(1, "eu"), "at": at}, {**entry(1, "us"), "at": at}]
    assert past_events.with_entries(history, [entry(1, "eu"), entry(1, "us")]) == history


def test_a_retry_replaces_its_event_only_if_that_has_changed() -> None:
    history = {"events": [entry(1)], "dropped": None}
    again = {**entry(1), "at": entry(2)["at"]}
    assert past_events.with_entries(history, [again]) == history
    changed = {**again, "extra": '{"path": "second try"}'}
    assert past_events.with_entries(history, [changed])["events"] == [changed]


def test_the_next_event_of_a_watcher_does_not_hide_a_lost_one() -> None:
    first, second = ({**entry(second), "source": [None, None, None, -1]} for second in (1, 2))
    lost = {"lost": "no room", **{field: first[field] for field in ("source", "at", "update")}}
    history = past_events.with_entries({"events": [lost], "dropped": None}, [second])
    assert history["events"] == [lost, second]
    recorded = {**first, "at": "2026-03-02T00:00:02.000001+00:00"}
    assert past_events.with_entries(history, [first])["events"] == [second, recorded]


@pytest.mark.parametrize(
    ("query", "seconds", "is_complete"),
    [
        ({}, [2, 3, 4], False),
        ({"after": entry(2)["at"], "before": entry(3)["at"]}, [2, 3], True),
        ({"after": entry(1)["at"]}, [2, 3, 4], False),
        ({"limit": 1}, [2], False),
        ({"ascending": False, "limit": 2}, [4, 3], True),
        ({"ascending": False, "limit": 2, "partition_key": "us"}, [3], False),
        ({"partition_key_regexp_pattern": "^[eu]"}, [2, 3], False),
        ({"extra": {"kind": "full"}}, [4], False),
    ],
)
def test_a_query_knows_whether_dropped_events_could_match(query: dict, seconds: list[int], is_complete: bool) -> None:
    events = [entry(2, "eu"), entry(3, "us"), entry(4, extra='{"kind": "full"}')]
    found, complete = past_events.selected({"events": events, "dropped": entry(1)["at"]}, query)
    assert ([int(one["update"]) for one in found], complete) == (seconds, is_complete)


def test_a_pending_set_keeps_all_keys_when_it_drops_events_and_ignores_a_repeated_update() -> None:
    pending = {"assets": {}, "events": [], "omitted": 0, "dates": [], "run_id": ""}
    for number in range(200):
        mapped = [({**event("a", "x" * 1000), "partitions": {f"{number:03}": None}}, None)]
        pending = pending_sets.with_events(pending, mapped, f"run{number}")
    assert len(pending["assets"]["a"]["keys"]) == len(pending["events"]) + pending["omitted"] == 200
    assert pending["omitted"] > 0
    assert pending_sets.with_events(pending, mapped, "run199") == pending


def test_the_order_of_allowed_keys_is_not_a_change_of_mappers() -> None:
    def chain(*allowed: object) -> str:
        return pending_sets.canonical({"sales": {"mappers": [{"allowed_keys": keys} for keys in allowed]}})

    assert chain(["eu", "us"]) == chain(["us", "eu"]) == chain({"us", "eu"}) != chain(["eu"])
    assert chain(["eu"], ["us"]) != chain(["us"], ["eu"])
