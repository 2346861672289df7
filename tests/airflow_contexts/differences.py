"""The fields whose values differ between Airflow and prime, and the list of those that may."""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final, NamedTuple

from tests.airflow_contexts.runs import Records

ABSENT: Final = "<absent>"
_TIME: Final = re.compile(r"\d{4}-?\d\d-?\d\d([T ]\d\d:?\d\d:?\d\d(\.\d+)?)?")
_FIXED_TIMES: Final = ("2026-03-0", "2026030", "2026-02-28")  # all others come from the clock
_UUID: Final = re.compile(r"[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}")


class Difference(NamedTuple):
    """One field of one context, such as `dag_run.run_type` of `backfilled task 1`."""

    context: str
    field: str
    airflow: object
    prime: object


class Listed(NamedTuple):
    """Patterns for the contexts and fields that may differ. name: under which the reference describes that."""

    name: str
    contexts: str
    fields: str


LISTED: Final = (
    Listed("run_id", "backfilled|on_|partition_tick|by_operator_without", r"(.*[._])?run_id|task_instance_key_str"),
    Listed("run_after", "by_operator_with_date", r"(dag_run\.)?(run_after|data_interval_(start|end))"),
    Listed(
        "dag_run.triggering_user_name",
        "backfilled|by_api|cleared|looping|manual|retried",
        r"dag_run\.triggering_user_name",
    ),
    Listed("try_number", r"cleared \w+ 2", r"ti\.(try_number|max_tries)"),
    Listed("ti.context_carrier", "", r"ti\.context_carrier.*"),
    Listed("ti.region_index", "looping", r"ti\.region_index"),
    Listed("prev_*_success", r"\w+ callback", r"prev_\w+_success"),
    Listed("ti.state", r"\w+ callback", r"ti\.(state|start_date|max_tries|bundle_instance)"),
    Listed("queued_at", "backfilled task", r"dag_run\.queued_at"),
    Listed("queued_at", "backfilled callback", r"dag_run\.(queued_at|state|end_date)"),
    Listed("dag_versions", r"\w+ deadline", r"dag_run\.(dag_versions\..*|last_scheduling_decision)"),
)
_RACING: Final = re.compile(r"dag_run\.(state|start_date|end_date|duration)")  # a deadline finds its run in any state


def between(airflow: Records, prime: Records) -> Iterator[Difference]:
    """Yield the fields that differ, apart from the values of clocks and random IDs."""
    for context in sorted(airflow.keys() | prime.keys()):
        theirs, ours = airflow.get(context, {}), prime.get(context, {})
        for field in sorted(theirs.keys() | ours.keys()):
            values = [_comparable(fields.get(field, ABSENT)) for fields in (theirs, ours)]
            is_race = " deadline " in context and _RACING.fullmatch(field) and ABSENT not in values
            if values[0] != values[1] and not is_race:
                yield Difference(context, field, *values)


def _comparable(value: object) -> object:
    if not isinstance(value, str):
        return value
    return _TIME.sub(lambda time: time[0] if time[0].startswith(_FIXED_TIMES) else "NOW", _UUID.sub("UUID", value))


def is_listed(found: Difference) -> bool:
    """Return whether a difference is expected."""
    return any(re.match(one.contexts, found.context) and re.fullmatch(one.fields, found.field) for one in LISTED)
