"""Warnings about a job that others start: a webhook's secret, headers and lost events, and text that becomes code."""

from __future__ import annotations

import re
from bisect import bisect_right
from collections.abc import Collection, Container, Iterator, Mapping
from dataclasses import replace
from functools import lru_cache
from itertools import islice
from typing import Final

from agent.jobspec.bundle import Bundle
from agent.jobspec.check_names import Check
from agent.jobspec.checks.mistakes.job_code import ACTION, STAND_IN
from agent.jobspec.checks.sql_warnings import NO_TEXT
from agent.jobspec.environment import written_config
from agent.jobspec.errors import Problem, Severity
from agent.jobspec.instances import tasks_of, written_instances
from agent.jobspec.jobspec import EVENT, HEADERS, JobSpec, Overlap, WebhookTriggerSpec
from agent.jobspec.render.compile import ITEM, STEPS_MAX, spec_file
from agent.jobspec.shell.quoting import Quoting, Span, spans
from agent.jobspec.shell.shebang import is_shell_script
from agent.jobspec.template import Budget, Template, join, parse_or_empty
from agent.jobspec.template.flow import Printed, printed
from agent.jobspec.watchers import secrets_of

_WARNINGS_MAX: Final = 10
_QUOTE: Final = "shellQuote"
_CONFIG: Final = "config"  # the name of a template that is no asset
_PROGRAMS: Final = (".py", ".js", ".rb", ".pl", ".r", ".R")
# Headers that probably have a credential. `files/trigger.py` refuses the names that certainly do.
_CREDENTIAL: Final = re.compile(r"key$|api.?key|passw(or)?d|passphrase|credential|bearer|jwt", re.IGNORECASE)
_ID_KEY: Final = re.compile(r"(idempotency|dedup\w*|event|routing|partition|message).?key$", re.IGNORECASE)


def event_warnings(bundle: Bundle, assets: Mapping[str, bytes], secrets: Container[str]) -> list[Problem]:
    """Return the warnings about the webhook of a job, and about its params with free text."""
    job = bundle.job
    if not (job.trigger or any(param.is_free_text for param in job.params.values())):
        return []
    injections = islice(_Scripts(job, assets).warnings(bundle), _WARNINGS_MAX)
    found = [replace(warning, check=Check.UNQUOTED) for warning in injections]
    for name in secrets_of(job.trigger.watch).values() if job.trigger and job.trigger.watch else ():
        if name not in secrets:
            message = f"the watcher cannot start until you set this secret: `prime secret set {name}`"
            found.append(Problem(spec_file(job), 1, 1, "trigger.watch", message, Severity.WARNING))
    if not (job.trigger and job.trigger.webhook):
        return found
    if (name := job.trigger.webhook.secret) not in secrets:
        message = f"the webhook will reject all requests until you set this secret: `prime secret set {name}`"
        found.append(Problem(spec_file(job), 1, 1, "trigger.webhook.secret", message, Severity.WARNING))
    if job.behavior.overlap is Overlap.SKIP:
        message = "events over the concurrency limit are accepted but never run; use `overlap: queue` to run them all"
        found.append(
            Problem(spec_file(job), 1, 1, "behavior.overlap", message, Severity.WARNING, check=Check.DROPPED_EVENTS)
        )
    for key, header in _stored_headers(job.trigger.webhook):
        if _CREDENTIAL.search(header) and not _ID_KEY.search(header):
            message = f"any viewer can read an event's {header} header; remove it if it contains credentials"
            found.append(Problem(spec_file(job), 1, 1, f"trigger.webhook.{key}", message, Severity.WARNING))
    return found


def _stored_headers(webhook: WebhookTriggerSpec) -> Iterator[tuple[str, str]]:
    """Yield the key and the name of each header whose value is stored with a run."""
    if webhook.id_header:
        yield "id_header", webhook.id_header
    for header in webhook.headers or ():
        yield "headers", header


class _Scripts:
    """Finds the actions of scripts that print a text of the event, also through a config value or an item."""

    def __init__(self, job: JobSpec, assets: Mapping[str, bytes]) -> None:
        self._job = job
        self._budget = Budget(STEPS_MAX)
        self._texts = {path: data.decode(errors="replace") for path, data in assets.items() if b"{{" in data}
        self._assets = join(parse_or_empty(text, path, self._budget) for path, text in self._texts.items())
        self._carriers: list[tuple[str, ...]] = [("params", EVENT)] if job.trigger and job.trigger.sends_event else []
        if job.trigger and job.trigger.webhook and job.trigger.webhook.headers:
            self._carriers.append(("params", HEADERS))
        self._free = [("params", name) for name, param in job.params.items() if param.is_free_text]
        tasks = tasks_of(job).values()
        if any(self._prints_event(text) for task in tasks if task.for_each for text in task.for_each.values):
            self._carriers.append((ITEM,))
        keys = {key for task in tasks for key, text in written_config(job, task).items() if self._prints_event(text)}
        self._carriers += [path for key in keys for path in (("task", key), (f"TASK__{key}",))]

    def warnings(self, bundle: Bundle) -> Iterator[Problem]:
        """Yield a warning for each such action."""
        for path, instance in written_instances(self._job):
            key = bundle.plugins[instance.name].script_key
            text = instance.config.get(key, "")
            for _one, message in self._unsafe(self._with_assets(text), _CONFIG, shell=is_shell_script(text)):
                yield Problem(spec_file(self._job), 1, 1, f"{path}.config.{key}", message, Severity.WARNING)
        for path, text in sorted(self._texts.items()):
            if text.startswith("#!") or path.endswith((".sh", ".bash", *_PROGRAMS)):
                shell = is_shell_script(text) and not path.endswith(_PROGRAMS)
                for one, message in self._unsafe(self._assets, path, shell=shell):
                    line, column = one.source.place(one.action.position)
                    yield Problem(one.source.name, line, column + 1, "", message, Severity.WARNING)

    def _unsafe(self, template: Template, name: str, *, shell: bool) -> Iterator[tuple[Printed, str]]:
        both = zip(
            printed(template.trees, name, NO_TEXT), printed(template.trees, name, {*NO_TEXT, _QUOTE}), strict=True
        )
        for one, unquoted in both:
            has_event = _prints(one, self._carriers)
            sender = "the sender of an event" if has_event else "the caller that sets the param"
            risk = f"{{{{ {one.action.pipeline} }}}} lets {sender} inject code into this script"
            if not shell:
                if has_event:
                    yield one, f"{risk}; pass it as a config value and read it from the environment"
            elif _prints(unquoted, self._carriers):
                yield one, f"{risk}; write {{{{ {one.action.pipeline} | {_QUOTE} }}}} without quotes around it"
            elif self._is_quoted_twice(one, unquoted):
                yield one, f"{risk}; {_QUOTE} adds its own quotes, so remove the surrounding ones"

    def _is_quoted_twice(self, one: Printed, unquoted: Printed) -> bool:
        foreign = [*self._carriers, *self._free]
        return _prints(one, foreign) and not _prints(unquoted, foreign) and _is_in_quotes(one)

    def _with_assets(self, text: str) -> Template:
        return join([self._assets, parse_or_empty(text, _CONFIG, self._budget)])

    def _prints_event(self, text: str) -> bool:
        actions = printed(self._with_assets(text).trees, _CONFIG, {*NO_TEXT, _QUOTE}) if "{{" in text else ()
        return any(_prints(one, self._carriers) for one in actions)


def _prints(one: Printed, values: Collection[tuple[str, ...]]) -> bool:
    """Return whether an action prints a part of one of some values, or something that contains one."""
    return any(path[: len(each)] == each[: len(path)] for path in one.paths for each in values)


def _is_in_quotes(one: Printed) -> bool:
    """Return whether an action is inside a quoted text of the shell."""
    found = _spans(one.source.text)
    span = found[bisect_right(found, one.action.position, key=lambda span: span.start) - 1]
    return span.context.quoting in (Quoting.SINGLE, Quoting.ESCAPES, Quoting.DOUBLE)


@lru_cache(maxsize=4)  # a script can have many actions
def _spans(template: str) -> list[Span]:
    return list(spans(ACTION.sub(lambda action: STAND_IN * len(action[0]), template)))
