"""Stops the service at a moment when it runs no local task, because a running task's files must not change owner."""

from __future__ import annotations

import subprocess
import time
from contextlib import suppress
from pathlib import Path
from typing import Final

from agent.cli.terminal import formatting
from agent.runtable.ticks.triggered import WATCHER_SUFFIX
from agent.util.text import listed
from executors.errors import LaterFormat, StateLost
from executors.host import boot_id
from executors.local.process_records import Record, load
from executors.process_state import EXIT, RECORD
from executors.watchdog_processes import read_process

CHECK_S: Final = 0.2
DRAIN: Final = "If this host is never idle, run `prime cluster drain AGENT` now, and again with --off afterwards"


def stop_when_idle(data_dir: Path) -> None:
    """Wait for the local tasks, then stop the agent and its helper processes. Raises OSError."""
    notes = formatting.WaitNotes()
    while True:
        while jobs := running_jobs(data_dir):
            notes.show(f"waiting for the tasks of {listed(jobs)}. {DRAIN}")
            time.sleep(CHECK_S)
        cgroup = _systemctl("show", "--value", "--property=ControlGroup").strip()
        _systemctl("stop")
        if not running_jobs(data_dir):
            break
        _systemctl("start")  # a task has just begun, and needs its agent's lease
    while cgroup and _has_processes(cgroup):  # supervisors, the watchdog, and watchers, which continue later
        subprocess.run(("systemctl", "kill", "--signal=KILL", "prime"), capture_output=True, check=False)
        time.sleep(CHECK_S)


def running_jobs(data_dir: Path) -> list[str]:
    """Return the jobs with a running local task. Watchers do not count, because they never finish."""
    jobs = set()
    for file in data_dir.glob(f"attempts-state/*/{RECORD}"):
        try:
            record = load(Record, file.parent, file.parent.name)
        except StateLost, LaterFormat:  # being removed, or torn by a power cut
            continue
        if record is not None and not file.with_name(EXIT).exists() and _is_supervised(record):
            jobs.add(record.labels.get("io.prime.job", record.name))
    return sorted(job for job in jobs if not job.endswith(WATCHER_SUFFIX))


def _is_supervised(record: Record) -> bool:
    supervisor = read_process(record.pid) if record.boot_id == boot_id() else None
    return supervisor is not None and supervisor.start_ticks == record.start_ticks


def _has_processes(cgroup: str) -> bool:
    """Return whether a cgroup, or one below it, has a process."""
    for file in Path("/proc").glob("[0-9]*/cgroup"):
        with suppress(FileNotFoundError, ProcessLookupError):  # it has just ended
            if any(Path(line.split(":", 2)[2]).is_relative_to(cgroup) for line in file.read_text().splitlines()):
                return True
    return False


def _systemctl(*words: str) -> str:
    done = subprocess.run(("systemctl", *words, "prime"), capture_output=True, text=True, check=False)
    if done.returncode:
        raise OSError(done.stderr.strip())
    return done.stdout
