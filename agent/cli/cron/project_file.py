"""Writes the prime.yaml of an import. It is laid out by hand, because a YAML library would not keep comments."""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Final

from agent.cli.cron import mail
from agent.cli.cron.jobs import Job, Settings
from agent.cli.cron.secrets import has_password
from agent.util.text import printable

_PLAIN: Final = re.compile(r"(?!(?i:y|n|yes|no|on|off|true|false|null)$)[A-Za-z_/][\w./-]*", re.ASCII)
_USUAL_START_WITHIN_MINUTES: Final = 5
_BEHAVIOR: Final = f"""\
  behavior: &behavior
    starts_disabled: true  # until `prime job enable`
    needs_ticks: latest  # a successful run makes up for earlier failures
    overlap: allow  # like cron, start even if the previous run is still active
    start_within: {_USUAL_START_WITHIN_MINUTES}m  # like cron, do not catch up after downtime
    on_agent_lost: fail  # never start a command twice"""


@dataclass(frozen=True, slots=True)
class Project:
    """What all jobs of an import have in common. host, user: the labels of the agent that runs them."""

    name: str
    host: str
    user: str
    channels: tuple[str, ...]


def project_text(project: Project, jobs: Sequence[Job]) -> str:
    """Return the project file for at least one job."""
    first = _shared(jobs[0])
    lines = [
        f"# The crontab of {project.user} on {printable(project.host)}. See `prime help from-cron`.",
        f"project: {project.name}",
        "",
        "x-cron: &cron",
        *_settings(first, "cron"),
        "  files: []  # never upload this folder, which can contain passwords",
        "  metadata:",
        "    scheduler: &scheduler",
        f"      constraints: {{host: {_scalar(project.host)}, user: {_scalar(project.user)}}}",
        *([f"  notify: {_list(project.channels)}"] if project.channels else []),
        _BEHAVIOR,
        "",
    ]
    distinct = [first]
    for job in jobs:
        if _shared(job) not in distinct:
            distinct.append(_shared(job))
            anchor = _anchor(distinct, job)
            lines += [f"x-{anchor}: &{anchor}", "  <<: *cron", *_settings(job.settings, anchor), ""]
    if any(job.mails_output for job in jobs):
        lines += ["x-mail: &mail |", *(f"  {line}" for line in mail.SCRIPT.splitlines()), ""]
    lines.append("# `<<` replaces whole keys, so add settings inside a job's `env`, `behavior` and `metadata`.")
    lines.append("jobs:")
    for job in jobs:
        lines += [*_job(job, _anchor(distinct, job)), ""]
    return "\n".join(lines)


def _shared(job: Job) -> Settings:
    """Return the settings that a job takes from an anchor."""
    return replace(job.settings, secrets=())


def _anchor(distinct: list[Settings], job: Job) -> str:
    position = distinct.index(_shared(job))
    return f"cron-{position + 1}" if position else "cron"


def _settings(settings: Settings, anchor: str) -> Iterator[str]:
    yield f"  timezone: {_scalar(settings.timezone)}"
    yield f"  env: &{anchor}-env"
    for name, value in settings.env.items():
        yield f"    {_scalar(name)}: {_scalar(_literal(value))}"


def _job(job: Job, anchor: str) -> Iterator[str]:
    for comment in job.entry.comments:
        if not has_password(comment):
            yield f"  {printable(comment)}".rstrip()
    yield f"  {_scalar(job.name)}:"
    yield f"    <<: *{anchor}"
    yield f"    cron: {_scalar(job.schedule.expression)}"
    # Each job has these keys itself. Otherwise, adding one would silently discard the shared values.
    yield f"    env: {{<<: *{anchor}-env}}"
    if job.settings.secrets:
        yield f"    secrets: {_list(job.settings.secrets)}"
    is_usual = job.start_within_minutes == _USUAL_START_WITHIN_MINUTES
    start_within = "" if is_usual else f", start_within: {job.start_within_minutes}m"
    yield f"    behavior: {{<<: *behavior{start_within}}}"
    yield "    metadata: {scheduler: {<<: *scheduler}}"
    if job.mails_output:
        yield f"    assets: {{{mail.ASSET}: *mail}}"
    if job.allow:
        yield f"    allow: {_list(job.allow)}"
    yield "    run: |"
    for line in job.script:
        yield f"      {_literal(line)}"


def _literal(text: str) -> str:
    """Return a template that prints a text."""
    return text.replace("{{", '{{ "{{" }}')


def _scalar(text: str) -> str:
    return text if _PLAIN.fullmatch(text) else json.dumps(text, ensure_ascii=False)


def _list(texts: Iterable[str]) -> str:
    return f"[{', '.join(map(_scalar, texts))}]"
