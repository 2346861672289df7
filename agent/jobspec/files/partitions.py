"""The reader of a job's `partitions`: the name of a set, or a fixed list of keys."""

from __future__ import annotations

from dataclasses import replace
from typing import Final

from agent.jobspec.files.node_reader import CHARACTERS, Reader
from agent.jobspec.instances import tasks_of
from agent.jobspec.jobspec import JobSpec
from agent.jobspec.partitions import KEY_CHARACTERS_MAX, KEYS_MAX, SET_NAME, folded, key_problem
from agent.jobspec.python_calls import is_dag
from agent.jobspec.yaml_document import shorten

FAMILY_NAME_MAX: Final = 220 - len(".") - KEY_CHARACTERS_MAX  # so that every member has a valid job name


def with_partitions(job: JobSpec, reader: Reader) -> JobSpec:
    """Return a job with its partitions. An empty string clears an inherited set."""
    partitions = reader.texts("partitions")
    if partitions == "":
        return job
    if isinstance(partitions, tuple):
        check_keys(reader, partitions)
    elif not SET_NAME.fullmatch(partitions):
        expected = f'a list of keys such as ["eu", "us"], or a set name of up to 64 {CHARACTERS}'
        reader.problem("partitions", f"expected {expected}, got {shorten(partitions)}")
    if conflict := _conflict(job):
        reader.problem("partitions", conflict)
    return replace(job, partitions=partitions)


def check_keys(reader: Reader, keys: tuple[str, ...]) -> None:
    """Report the problems in the list of keys under `partitions`."""
    seen: dict[str, str] = {}

    def check(key: str) -> None:
        if problem := key_problem(key):
            raise ValueError(problem)
        if other := seen.get(folded(key)):
            raise ValueError(f"{key} duplicates {other}; keys must differ by more than case or separators")
        seen[folded(key)] = key

    if 1 <= len(keys) <= KEYS_MAX:
        reader.check_items("partitions", check)
    else:
        reader.problem("partitions", f"expected 1 to {KEYS_MAX} keys, got {len(keys)}")


def _conflict(job: JobSpec) -> str | None:
    """Return why a job cannot be partitioned, or None if it can."""
    if is_dag(job):
        return "an Airflow DAG cannot be partitioned; remove this key"
    if job.trigger:
        kind = "a webhook job" if job.trigger.webhook else "a job with a trigger"
        return f"{kind} cannot be partitioned, because events have no key; remove this key or `trigger`"
    if len(job.name) > FAMILY_NAME_MAX:
        return f"a partitioned job's name is limited to {FAMILY_NAME_MAX} characters; shorten it"
    for kind, names in (("param", job.params), ("step", tasks_of(job)), ("input", job.inputs or ())):
        if "partition" in names:
            return f"the name `partition` is reserved for the key in a partitioned job; rename the {kind}"
    return None
