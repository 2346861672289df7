"""Partition keys, and how a family's spec becomes the spec of one member (docs/reference/partitions.md).

A job with `partitions` is a family. It never runs itself: each key gets an ordinary job, such as `load.acme`.
"""

from __future__ import annotations

import re
from collections.abc import Container, Iterable, Mapping, Sequence
from dataclasses import replace
from typing import Final

from msgspec import UNSET

from agent.jobspec.jobspec import JobSpec
from agent.jobspec.yaml_document import shorten

KEYS_MAX: Final = 1000  # active keys in a set or a fixed list (P12)
KEY_CHARACTERS_MAX: Final = 64
SET_NAME: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.-]{0,63}")
SAMPLE_KEY: Final = "sample_key"
NARROW_FAN_IN: Final = "add a partitioned job in between that combines each key's data"  # a hint
_EXPORT_EXTENSIONS: Final = (".csv", ".tsv", ".txt", ".json", ".xls", ".xlsx", ".parquet")
_KEY: Final = re.compile(r"[A-Za-z0-9]+([_.-][A-Za-z0-9]+)*")


def key_problem(key: str) -> str | None:
    """Return why a string cannot be a partition key, or None if it is valid."""
    if len(key) <= KEY_CHARACTERS_MAX and _KEY.fullmatch(key):
        return None
    rule = f"up to {KEY_CHARACTERS_MAX} ASCII letters and digits, with single '_', '-' or '.' separators"
    return f"{shorten(key)} is not a valid partition key; use an ID of {rule}, such as 42 or new-york"


def has_file_extension(key: str) -> bool:
    """Return whether a key ends like the name of an exported file."""
    return key.lower().endswith(_EXPORT_EXTENSIONS)


def file_name_warning(set_name: str, key: str) -> str:
    """Return the warning for a key that was probably meant as a file of keys."""
    return (
        f"warning: {key} looks like a file name, but was added as a key; to add the keys in that file instead, run "
        f"`prime partition remove {set_name} {key} --forget` and `prime partition add {set_name} --file {key}`"
    )


def folded(key: str) -> str:
    """Return a key as it appears in secret names, such as ACME_COM. Two keys of a set never share this form."""
    return key.upper().replace("-", "_").replace(".", "_")


def loosely_folded(text: str) -> str:
    """Return `folded` for a key that may be mistyped, with any separators and surrounding whitespace."""
    return re.sub(r"[\W_]+", "_", text).strip("_").upper()


def secret_suffix(key: str) -> str:
    """Return the ending of the names of a key's secrets."""
    return f"__{folded(key)}"


def is_own_secret(job: JobSpec, secret: str) -> bool:
    """Return whether a job is a member, and the secret belongs to its key."""
    return secret.endswith(secret_suffix(job.partition)) if job.partition else False


def member_name(family: str, key: str) -> str:
    """Return the name of the job that runs a family for one key."""
    return f"{family}.{key}"


def split_member(name: str, families: Container[str]) -> tuple[str, str] | None:
    """Return the family and the key in a member's name, or None for any other name. Both parts may contain dots."""
    for dot in re.finditer(r"\.", name):
        if name[: dot.start()] in families:
            return name[: dot.start()], name[dot.end() :]
    return None


def family_of(job: JobSpec) -> str:
    """Return the name in a job's definition, which for a member is its family's name."""
    return job.name.removesuffix(f".{job.partition}") if job.partition else job.name


def rendered_key(job: JobSpec) -> str:
    """Return a member's key, or the sample with which a family is validated."""
    if job.partition:
        return job.partition
    return job.partitions[0] if isinstance(job.partitions, tuple) else SAMPLE_KEY


def member_spec(family: JobSpec, key: str) -> JobSpec:
    """Return the spec of one member. Its dependencies still name families; see `with_members`."""
    return replace(family, name=member_name(family.name, key), partition=key)


def with_members(job: JobSpec, members: Mapping[str, Sequence[str]]) -> JobSpec:
    """Return a job that depends on members instead of their families.

    `members` maps each upstream family, as the job names it, to the members that the job waits for.
    """
    named = {dependency.job for dependency in job.dependencies}
    dependencies = []
    for dependency in job.dependencies:
        if dependency.job in members:
            dependencies += [replace(dependency, job=name) for name in members[dependency.job] if name not in named]
        else:
            dependencies.append(dependency)
    followed = members.get(job.schedule.after)
    schedule = replace(job.schedule, after=followed[0]) if followed else job.schedule
    inputs = tuple(member for name in job.inputs or () for member in members.get(name, (name,)))
    return replace(job, schedule=schedule, dependencies=tuple(dependencies), inputs=inputs or UNSET)


def inputs_of(job: JobSpec, names: Iterable[str]) -> set[str]:
    """Return the inputs that the names in a job's `.inputs.json` supply. A fan-in's file lists members."""
    inputs = job.inputs or ()
    return {member[0] if name not in inputs and (member := split_member(name, inputs)) else name for name in names}


def dependency_problem(job: JobSpec, family: str, partitions: str | Sequence[str]) -> str | None:
    """Return why a job cannot declare a dependency on a family with these partitions, or None if it can."""
    if not job.partitions:
        if job.schedule.after != family:
            return None
        return (
            f"{job.name} cannot run after {family}, which runs once per key; give it the same `partitions`, "
            f"or give it its own schedule and a dependency on {family} to read all keys"
        )
    if isinstance(job.partitions, str) or isinstance(partitions, str):
        if job.partitions == partitions:
            return None
        return (
            f"{job.name} and {family} have different partitions, so their keys cannot be matched; "
            "use the same set, or put an unpartitioned job between them"
        )
    if absent := sorted({*job.partitions} - {*partitions}):
        return f"{family} has no key {absent[0]}; add the key to its `partitions`, or remove it from {job.name}"
    return None
