"""All checks, one after the other, each within a time limit.

A check calls the code that an agent runs, so that no rule exists twice. It changes nothing, or undoes its change.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from functools import partial
from typing import Final

from agent.config.sources import LoadedSettings
from agent.preflight import files, host, services
from agent.preflight.findings import Finding
from agent.rendering import external_secrets

_SLACK_S: Final = 5.0  # for the end of a secret's command after its own time limit


@dataclass(frozen=True, slots=True)
class Check:
    """A check. area: its kind, for programs. where: what it examines. least_s: the lowest time limit that it takes."""

    area: str
    where: str
    run: Callable[[], Iterable[Finding]]
    least_s: float = 0.0


@dataclass(slots=True)
class Report:
    """The findings with their areas. hangs: a check still runs, and its threads would block the end of the process."""

    findings: list[tuple[str, Finding]] = field(default_factory=list)
    hangs: bool = False


def checks_of(settings: LoadedSettings, *, offline: bool) -> Iterator[Check]:
    """Yield the checks for valid settings. offline: leave out those that connect to a service."""
    config = settings.config
    secrets_s = external_secrets.TIMEOUT_S + _SLACK_S
    yield Check("secrets", settings.where("secret_sources"), partial(files.secrets, settings), secrets_s)
    yield Check("kernel", "kernel", partial(host.kernel, settings))
    yield Check("limits", "limits", partial(host.limits, config))
    yield Check("data", settings.where("data_dir"), partial(files.data, settings))
    yield Check("keys", "keys", partial(files.keys, settings))
    yield Check("tasks", "executor process", partial(host.local_tasks, settings))
    for name in config.executors:
        yield Check("engines", f"executor {name}", partial(services.engine, settings, name, connect=not offline))
    if config.database and not offline:
        yield Check("database", settings.where("database"), partial(services.database, settings))
    if config.log_archive and not offline:
        yield Check("archive", settings.where("log_archive"), partial(services.archive, settings))
    if config.backup_to:
        yield Check("backups", settings.where("backup_to"), partial(services.backups, settings, connect=not offline))


def run_checks(checks: Iterable[Check], timeout_s: float) -> Report:
    """Run each check in a thread, and stop waiting for it after the time limit."""
    report = Report()
    for check in checks:
        found: list[Finding] = []
        thread = threading.Thread(target=_collect, args=(check, found), name="check", daemon=True)
        thread.start()
        thread.join(limit_s := max(timeout_s, check.least_s))
        if thread.is_alive():
            report.hangs = True
            text = f"no response within {limit_s:g} s; check its address, network or disk, or raise --timeout"
            found = [*found, Finding(check.where, text)]
        report.findings += ((check.area, finding) for finding in found)
    return report


def _collect(check: Check, found: list[Finding]) -> None:
    try:
        for finding in check.run():
            found.append(finding)  # noqa: PERF402  each at once, because the check may hang later
    except OSError as error:
        found.append(Finding(check.where, f"cannot run this check: {error}; run it as the agent's user"))
    except Exception as error:  # of a library or of another package's executor; its text may quote a password
        found.append(Finding(check.where, f"check failed with {type(error).__name__}; start the agent to see why"))
