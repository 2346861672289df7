"""The JSON Schema of a prime.yaml: that of a project, plus inline jobs.

A keyword gets the schema of the job.yaml key that it is lowered to. Only those with forms of their own are listed here.
"""

from __future__ import annotations

import copy
from collections.abc import Mapping
from typing import Final

from agent.project.inline_forms import KEYWORDS
from agent.project.inline_jobs import lowered_paths
from agent.schema.json_schema import schema_of
from agent.schema.keys import TEXT, TEXT_OR_TEXTS, TEXTS_BY_NAME, Schema

_RUN: Final = {**TEXT, "description": "a shell command, or a script of several lines"}
_OWN_FORMS: Final[Mapping[str, Schema]] = {
    "run": _RUN,
    "after": {**TEXT_OR_TEXTS, "description": "run after each success of this job. A list also waits for the others"},
    "needs": {**TEXT_OR_TEXTS, "description": "the jobs that each run waits for"},
    "notify": {**TEXT_OR_TEXTS, "description": "the channels to alert about problems, such as mail://data@example.com"},
    "assets": {**TEXTS_BY_NAME, "description": "template files, such as query.sql, with their contents"},
    "for_each": {"type": ["array", "string", "null"], "description": "run the task once for each of these values"},
}
_IN_SECONDS: Final = ("retry_delay", "lookback")  # these also accept a number


def prime_schema() -> Schema:
    """Return the schema."""
    root = schema_of("project")
    keys = root["properties"]
    keys["project"]["type"] = ["object", *TEXT["type"]]
    keys["jobs"] = {
        "type": ["object", "null"],
        "description": "jobs by name",
        "additionalProperties": {"type": "object", "properties": _keywords(), "additionalProperties": False},
    }
    return {**root, "title": "prime: prime.yaml"}


def _keywords() -> dict[str, Schema]:
    job = schema_of("job")
    keywords = {name: copy.deepcopy(_of_keyword(name, job)) for name in sorted(KEYWORDS)}
    for name in _IN_SECONDS:
        keywords[name]["type"] = TEXT["type"]
        keywords[name].pop("maximum", None)
    step = keywords["steps"]["additionalProperties"]["properties"]
    step |= {"run": _RUN, "retries": keywords["retries"], "retry_delay": keywords["retry_delay"]}
    step["after"] |= TEXT_OR_TEXTS
    keywords["hooks"]["items"]["properties"]["run"] = _RUN
    return keywords


def _of_keyword(name: str, job: Schema) -> Schema:
    """Return the schema of a keyword. job: the schema of a job.yaml."""
    if name in _OWN_FORMS:
        return _OWN_FORMS[name]
    schema = job
    for key in lowered_paths({"name": "job", name: ""}, name)[0].split("."):
        schema = schema["properties"][key]
    return schema
