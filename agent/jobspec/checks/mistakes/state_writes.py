"""The check for a job with state whose scripts can never save it.

A run cannot detect this mistake, because a run that finds no new data also writes only ordinary outputs.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final

from agent.jobspec.check_names import Check, advisory
from agent.jobspec.checks.mistakes.job_code import JobCode, is_script
from agent.jobspec.editions import rules_of
from agent.jobspec.environment import written_config
from agent.jobspec.errors import Problem
from agent.jobspec.instances import written_instances
from agent.jobspec.jobspec import HookSpec, TaskSpec
from prime._contract import STATE_KEY

_OUTPUTS: Final = "outputs.json"
_NAMES_STATE: Final = re.compile(rf"(?<!\w){STATE_KEY}\b")
_STATE_AS_KEY: Final = re.compile(rf'"{STATE_KEY}" *:')
_PRINTS_OBJECT: Final = re.compile(r"""\b(?:echo|printf) +['"]\{[^|\n]{0,500}>[^|\n]{0,100}outputs\.json""")


def unwritten_state(code: JobCode) -> Iterator[Problem]:
    """Yield a warning if a job's scripts build outputs without `_state`, or write `_state` to the wrong place."""
    job = code.job
    if not job.state or not rules_of(job).unsaved_state_fails:
        return
    instances = [spec for _path, spec in written_instances(job)]
    if not all(is_script(spec) for spec in instances):  # the others can save state in code that is not here
        return
    values = [value for spec in instances for value in written_config(job, spec).values()]
    text = "\n".join([*values, *code.scripts.texts.values()])
    lacks_key = not _NAMES_STATE.search(text) and any(_builds_outputs(code, spec) for spec in instances)
    lacks_file = _OUTPUTS not in text and any(_STATE_AS_KEY.search(value) for value in values)
    if lacks_key or lacks_file:
        message = f"the state will never change, because none of the job's scripts writes `{STATE_KEY}` to {_OUTPUTS}"
        hint = f'write {{"{STATE_KEY}": {{"KEY": VALUE}}}} to $JOB_DIR/out/{_OUTPUTS}'
        yield advisory(Check.UNSAVED_STATE, "state", message, hint)


def _builds_outputs(code: JobCode, spec: TaskSpec | HookSpec) -> bool:
    """Return whether the job's own code decides an instance's outputs, rather than a program that is not uploaded."""
    texts = {part.file: code.scripts.texts.get(part.file, "") for part in code.parts_run_by(spec)}
    if any(map(_PRINTS_OBJECT.search, [code.own_script(spec)[1], *texts.values()])):
        return True
    return any(file.endswith(".py") and _OUTPUTS in text and "json.dump" in text for file, text in texts.items())
