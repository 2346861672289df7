"""The JSON Schema of a job's keywords. Each has the schema of the key that it stands for, and some accept more."""

from __future__ import annotations

import copy
from collections.abc import Mapping
from typing import Final

from agent.jobspec.files.keywords import IN_SECONDS, INSTANCE_KEYWORDS, JOB_KEYWORDS
from agent.schema.keys import TEXT, TEXT_OR_TEXTS, Schema

_OWN_FORMS: Final[Mapping[str, Schema]] = {
    "run": {**TEXT, "description": "a shell command, or a script of several lines"},
    "after": {**TEXT_OR_TEXTS, "description": "run after each success of this job. A list also waits for the others"},
    "needs": {**TEXT_OR_TEXTS, "description": "the jobs that each run waits for"},
    "notify": {
        "type": ["array", *TEXT["type"]],
        "description": "the channels to alert about problems, such as mail://data@example.com",
    },
}


def add_keywords(job: Schema) -> None:
    """Add the keywords to the schema of a job."""
    keys = job["properties"]
    step = keys["steps"]["additionalProperties"]
    for instance in (step, keys["hooks"]["items"]):
        instance["properties"] |= {name: _of_keyword(name, path, instance) for name, path in INSTANCE_KEYWORDS.items()}
        instance["properties"]["after"] |= TEXT_OR_TEXTS
    step["properties"]["for_each"]["type"] = ["array", "object", "string", "null"]
    for kind in ("files", "watch"):
        watcher = keys["trigger"]["properties"][kind]["properties"]
        watcher |= {name: _or_seconds(watcher[name]) for name in watcher.keys() & IN_SECONDS}
    long_window = keys["window"]
    keys |= {name: _of_keyword(name, path, job) for name, path in JOB_KEYWORDS.items()}
    keys["window"] = {**long_window, "type": ["object", *TEXT["type"]]}
    keys["for_each"] = copy.deepcopy(step["properties"]["for_each"])


def _of_keyword(name: str, path: str, holder: Schema) -> Schema:
    if name in _OWN_FORMS:
        return dict(_OWN_FORMS[name])
    for key in path.split("."):
        holder = holder["properties"][key]
    return _or_seconds(holder) if name in IN_SECONDS else copy.deepcopy(holder)


def _or_seconds(duration: Schema) -> Schema:
    return {**{key: value for key, value in duration.items() if key != "maximum"}, "type": TEXT["type"]}
