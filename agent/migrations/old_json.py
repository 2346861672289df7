"""The numbers and booleans in JSON values that 0.30.0 and earlier stored as strings.

A stored string does not say whether it was quoted, so only `loses_strings` can tell whether a job really changes.
"""

from __future__ import annotations

import json
import re
from collections import Counter
from collections.abc import Iterator
from typing import Final

from agent.jobspec.bundle import Bundle
from agent.jobspec.files.json_values import literal_of
from agent.jobspec.jobspec import JobSpec, ParamType

_KEPT_INLINE: Final = re.compile(r"true|false|-?(0|[1-9][0-9]{0,17})(\.[0-9]{1,17})?")


def has_yaml_literal(bundle: Bundle) -> bool:
    """Return whether a string is a boolean or a number in YAML but not in JSON, such as `False` or `.5`."""
    return any(literal_of(text) not in (None, text) for text in _strings_of(bundle.job))


def has_inexact_number(bundle: Bundle) -> bool:
    """Return whether a string is a number that an inline job did not convert, such as `1e-3`, `1.10` or a long ID."""
    literals = (text for text in _strings_of(bundle.job) if literal_of(text) == text)
    return not all(_KEPT_INLINE.fullmatch(text) and json.dumps(json.loads(text)) == text for text in literals)


def loses_strings(before: JobSpec, after: JobSpec) -> bool:
    """Return whether a job's JSON values have fewer strings than before. A value in quotes stays a string."""
    return bool(Counter(_strings_of(before)) - Counter(_strings_of(after)))


def _strings_of(job: JobSpec) -> Iterator[str]:
    """Yield the strings in a job's JSON defaults, its state and its webhook bodies."""
    params = (param for param in job.params.values() if param.type is ParamType.JSON)
    defaults = [json.loads(text) for param in params for text in (param.default, param.template_default) if text]
    bodies = [endpoint.body for webhook in job.behavior.webhook for endpoint in webhook.endpoints]
    pending: list[object] = [*defaults, job.state, *bodies]
    while pending:
        value = pending.pop()
        if isinstance(value, str):
            yield value
        elif isinstance(value, dict | list):
            pending += value.values() if isinstance(value, dict) else value
