"""The files of `files: [.]` that a job names or imports. Only these must be free of passwords.

A project's folder also holds documentation, tests and Compose files, whose passwords are mostly for development.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from typing import Final

from agent.jobspec.checks.mistakes.job_code import without_actions
from agent.jobspec.checks.mistakes.script_files import ScriptFiles, parts_of
from agent.jobspec.checks.mistakes.script_parts import Part, paths_in
from agent.jobspec.checks.script_reads import scripts_in
from agent.jobspec.environment import env_of
from agent.jobspec.instances import written_instances
from agent.jobspec.jobspec import JobSpec, TaskSpec
from agent.jobspec.python_calls import module_files, step_kind
from agent.project.passwords import about_passwords
from agent.project.sent_files import Packed

_DEFAULT_FILES: Final = {"python": "main.py", "sql": "query.sql"}  # by plugin


def passwords_in_used(
    packed: Mapping[str, Packed], job: JobSpec, assets: Mapping[str, bytes], project_file: str
) -> list[str]:
    """Return a message for each entry with a password in a file that the job names or imports."""
    if not any(archive.suspects for archive in packed.values()):
        return []
    texts = {path: "" for archive in packed.values() for path in archive.listing.files}
    texts |= scripts_in(archive.data for archive in packed.values())
    used = {part.file for part in ScriptFiles(texts).reached(_own_parts(job, assets))}
    return passwords_in(packed, used, project_file)


def passwords_in(packed: Mapping[str, Packed], paths: Collection[str], project_file: str) -> list[str]:
    """Return a message for each entry with a password in one of these files."""
    messages = []
    for entry, archive in packed.items():
        findings = [finding for path, found in archive.suspects.items() if path in paths for finding in found]
        if findings:
            messages.append(f"{entry}: {about_passwords(findings, project_file)}")
    return messages


def _own_parts(job: JobSpec, assets: Mapping[str, bytes]) -> Iterator[Part]:
    """Yield the code in a job's spec and assets."""
    for _path, spec in written_instances(job):
        for text in (*spec.config.values(), *env_of(job, spec).values()):
            yield from parts_of("", without_actions(text), is_entry=True)
        if isinstance(spec, TaskSpec) and (modules := module_files(spec)):
            function = step_kind(spec.config).function.partition(":")[2]
            yield Part("", names=frozenset({function}), imports=frozenset(modules))
        elif spec.name in _DEFAULT_FILES and "FILE" not in spec.config:
            yield Part("", imports=frozenset({_DEFAULT_FILES[spec.name]}))
    for path, data in assets.items():
        if b"\0" not in data:
            text = without_actions(data.decode(errors="replace"))
            yield from parts_of(path, text) if path.endswith((".py", ".sh")) else [Part(path, words=paths_in(text))]
