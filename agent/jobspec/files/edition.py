"""The reader of the `edition` and `allow` keys."""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from msgspec import UNSET, UnsetType

from agent import __version__
from agent.jobspec.check_names import Check
from agent.jobspec.files.node_reader import Reader
from agent.jobspec.jobspec import Edition, JobSpec
from agent.jobspec.python_calls import step_kind
from agent.jobspec.yaml_document import nearest, shorten

KEY: Final = "edition"
NONE: Final = "none"  # overrides an inherited edition


def read_edition(reader: Reader) -> Edition | UnsetType:
    """Return the edition in a mapping. UNSET if it is absent, `none` or invalid."""
    expected = f"{', '.join(Edition)} or {NONE}"
    text = reader.string(KEY, NONE, expected=expected)
    if text == NONE:
        return UNSET
    if text not in list(Edition):
        is_later = text.isdecimal() and len(text) == len(max(Edition)) and text > max(Edition)
        hint = f"prime {__version__} has no later edition; upgrade prime to use one" if is_later else ""
        reader.problem(KEY, f"expected {expected}, got {shorten(text)}", hint=hint)
        return UNSET
    return Edition(text)


def with_edition(job: JobSpec, edition: Edition | UnsetType, reader: Reader) -> JobSpec:
    """Return the job with its edition and the checks that it allows. Airflow's jobs keep Airflow's rules."""
    allow = tuple(dict.fromkeys(reader.strings("allow")))
    for name in allow:
        if name not in list(Check):
            known = nearest(name, list(Check)) or f"; expected one of {', '.join(sorted(Check))}"
            reader.problem("allow", f"there is no check named {shorten(name)}{known}")
    is_from_airflow = any(step_kind(step.config).of_dag for step in job.steps or ())
    return replace(job, edition=UNSET if is_from_airflow else edition, allow=allow or UNSET)
