"""Job files with one date, duration, boolean or size, for each key that does not use the reader's method for it."""

from __future__ import annotations

_SCHEDULE = "schedule: {start_date: 2020-01-01, interval: '@daily'}"
_TASK = "task: {name: shell, window: {size: 1d}}"

PLACES = {
    "behavior.timeout": "behavior: {timeout: 'VALUE'}",
    "behavior.lookback": "behavior: {lookback: 'VALUE'}",
    "behavior.notify[].config": "behavior: {notify: [{on: sla_miss, config: {duration: 'VALUE'}}]}",
    "after_tick": "behavior: {notify: [{on: sla_miss, config: {after_tick: 'VALUE'}}]}",
    "schedule.interval": "schedule: {start_date: 2020-01-01, interval: '@every VALUE'}",
    "several intervals": "schedule: {start_date: 2020-01-01, interval: '@every VALUE; @EVERY VALUE except 2026-01-01'}",
    "task.window.size": "task: {name: shell, window: {size: 'VALUE'}}",
    "task.window.shift_by": "task: {name: shell, window: {size: 1d, shift_by: 'VALUE'}}",
    "task.window.offset": "version: 2\ntask: {name: shell, window: {size: 24h, offset: 'VALUE'}}",
    "v1 size": "version: 1\ntask: {name: shell, window: {size: 'VALUE'}}",
    "v2 size": "version: 2\ntask: {name: shell, window: {size: 'VALUE'}}",
    "schedule.start_date": "schedule: {start_date: 'VALUE', interval: '@daily'}",
    "schedule.end_date": "schedule: {start_date: 2020-01-01, end_date: 'VALUE', interval: '@daily'}",
    "schedule.except": "schedule: {start_date: 2020-01-01, interval: '@daily', except: ['VALUE']}",
    "schedule.times": "schedule: {start_date: 2020-01-01, times: ['VALUE']}",
    "revision_since": "revision_since: 'VALUE'",
    "trigger.files.since": "schedule: {}\ntrigger: {files: {pattern: /drop, since: 'VALUE'}}",
    "date default": "params: {x: {type: date, default: 'VALUE'}}",
    "date choices": "params: {x: {type: date, choices: ['VALUE']}}",
    "string default": "params: {x: {default: VALUE}}",
    "boolean default": "params: {x: {type: boolean, default: VALUE}}",
    "behavior.expect_gaps": "behavior: {expect_gaps: VALUE}",
    "metadata.resource.request.memory": "metadata: {resource: {request: {memory: 'VALUE'}}}",
    "metadata.resource.limit.memory": "metadata: {resource: {limit: {memory: 'VALUE'}}}",
    "json default": "params: {x: {type: json, default: VALUE}}",
    "json state": "state: VALUE",
    "json body": "behavior: {webhook: [{on: failure, endpoints: [{url: 'http://localhost', body: VALUE}]}]}",
}
DURATIONS = ("behavior.timeout", "behavior.notify[].config", "after_tick", "schedule.interval", "several intervals")
WINDOWS = ("task.window.size", "task.window.shift_by", "task.window.offset", "v1 size", "v2 size")
DATES = (
    *("schedule.start_date", "schedule.end_date", "schedule.except", "schedule.times"),
    *("revision_since", "date default", "date choices"),
)
BOOLEANS = ("boolean default", "behavior.expect_gaps")
SIZES = ("metadata.resource.request.memory", "metadata.resource.limit.memory")


def job_text(key: str, value: str) -> str:
    """Return a job file with a value at one of the `PLACES`."""
    own = PLACES[key]
    own_keys = {line.partition(":")[0] for line in own.splitlines()}
    usual = ("version: 3", "name: job", "owner: me", _SCHEDULE, _TASK)
    kept = [line for line in usual if line.partition(":")[0] not in own_keys]
    return "\n".join([*kept, own.replace("VALUE", value), ""])
