"""The CPU time of real agents and all their processes, with busy and with idle watchers."""

from __future__ import annotations

import json
import statistics
import tempfile
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

import urllib3

from tests.bench.values.__main__ import cpu_s
from tests.e2e.value_jobs import Project
from tests.framework.waiting import until

EVENTS: Final = 100  # of each kind in a round
ROUNDS: Final = 3
EVENT_LIMIT: Final = 1.3  # times the CPU time of a webhook's run
WATCHERS: Final = 10
IDLE_S: Final = 180
IDLE_LIMIT: Final = 0.005  # of a core
SECRET: Final = "only-for-this-benchmark"
BUSY: Final = """
def messages():
    for batch in Path("@ROOT@/queue").glob("*.ids"):
        for key in batch.read_text().split():
            yield prime.Event(key, {"id": key})
        batch.unlink()


def done():
    with open("@ROOT@/done", "a") as file:
        file.write("x")


@prime.job(trigger={"webhook": {"secret": "HOOK"}}, **KEYS)
def webhook(event):
    done()


@prime.job(trigger={"watch": {"function": messages, "every": "1s"}}, **KEYS)
def message(event):
    done()


@prime.job(trigger={"files": {"pattern": "@ROOT@/inbox", "every": "1s", "settle": "0s"}}, **KEYS)
def file(event):
    done()
"""
NOTHING: Final = """
def nothing():
    return []
"""
IDLE: Final = """
@prime.job({trigger}**KEYS)
def job{number}({event}):
    pass
"""


@contextmanager
def _applied(code: str) -> Iterator[Project]:
    """Start an agent with these jobs, and wait until each watcher has checked its source."""
    with tempfile.TemporaryDirectory(prefix="prime-bench-") as name:
        for folder in ("queue", "inbox"):
            Path(name, folder).mkdir()
        project = Project(Path(name), code)
        project.start()
        try:
            project.apply()
            project("secret", "set", "HOOK", stdin=SECRET)
            until(lambda: all(one["last_check_at"] for one in _watchers(project)), "all watchers check", 300)
            yield project
        finally:
            for watcher in _watchers(project):
                project("job", "disable", watcher["job"], "--reason", "the benchmark has ended")
            for watcher in _watchers(project):
                project.agent.wait_final(watcher["run"])
            project.agent.leave()


def _watchers(project: Project) -> list[dict[str, str]]:
    return list(project.client.request("projects/p/watchers")["watchers"])


def _post(project: Project, keys: list[str]) -> None:
    url, headers = f"{project.agent.url}/api/v1/projects/p/jobs/webhook/webhook", {"Authorization": f"Bearer {SECRET}"}
    for key in keys:
        assert urllib3.request("POST", url, body=json.dumps({"id": key}), headers=headers).status == 202


def _enqueue(project: Project, keys: list[str]) -> None:
    batch = project.root.parent / "queue" / keys[0]
    batch.write_text(" ".join(keys))
    batch.rename(batch.with_suffix(".ids"))


def _deliver(project: Project, keys: list[str]) -> None:
    for key in keys:
        (project.root.parent / "inbox" / key).touch()


def _each_ms(project: Project, send: Callable[[Project, list[str]], None], keys: list[str]) -> float:
    """Return the CPU time per event, from sending until all runs have finished."""
    done = project.root.parent / "done"
    done.write_text("")
    before_s = sum(cpu_s(project))
    send(project, keys)
    while done.stat().st_size < len(keys):
        time.sleep(0.05)
    time.sleep(1)  # for the last runs to finish
    return 1000 * (sum(cpu_s(project)) - before_s) / len(keys)


def event_cost(part: float) -> bool:
    """Print the CPU time per event for the same job under three triggers. Return whether it is within the limit."""
    senders = {"webhook": _post, "message": _enqueue, "file": _deliver}
    samples = defaultdict(list)
    with _applied(BUSY) as project:
        for number in range(1 + ROUNDS):
            for name, send in senders.items():
                keys = [f"{name}-{number}-{one}" for one in range(round(EVENTS * part))]
                samples[name].append(_each_ms(project, send, keys))
    each_ms = {name: statistics.median(values[1:]) for name, values in samples.items()}  # the first round warms up
    for name, used_ms in each_ms.items():
        print(f"{name}: {used_ms:.1f} ms of CPU time per run, {used_ms / each_ms['webhook']:.2f} of a webhook's")
    return max(each_ms.values()) <= EVENT_LIMIT * each_ms["webhook"]


def idle_cost(part: float) -> bool:
    """Print what a watcher adds to an idle agent with the same jobs. Return whether it is within the limit."""
    plain = "".join(IDLE.format(trigger="", event="", number=number) for number in range(WATCHERS))
    trigger = 'trigger={"watch": nothing}, '
    watched = NOTHING + "".join(IDLE.format(trigger=trigger, event="event", number=one) for one in range(WATCHERS))
    with _applied(plain) as without, _applied(watched) as watching:
        time.sleep(30 * part)
        before = [_usage(project) for project in (without, watching)]
        time.sleep(IDLE_S * part)
        after = [_usage(project) for project in (without, watching)]
    (plain_s, plain_entries), (watched_s, watched_entries) = (
        (now[0] - was[0], now[1] - was[1]) for was, now in zip(before, after, strict=True)
    )
    share = (watched_s - plain_s) / WATCHERS / (IDLE_S * part)
    print(f"an idle watcher: {share:.3%} of a core ({plain_s:.2f} s without, {watched_s:.2f} s with {WATCHERS})")
    print(f"log entries: {plain_entries} without watchers, {watched_entries} with {WATCHERS}")
    return share <= IDLE_LIMIT and watched_entries <= plain_entries


def _usage(project: Project) -> tuple[float, int]:
    """Return the CPU time so far, and the index of the newest log entry."""
    return sum(cpu_s(project)), project.client.request("runs?limit=1")["meta"]["applied_index"]
