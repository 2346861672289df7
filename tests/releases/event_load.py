"""A steady stream of events for two Python jobs, through a watcher and a webhook."""

from __future__ import annotations

import itertools
import json
import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from http import HTTPStatus
from pathlib import Path
from typing import Final

import urllib3

from tests.e2e.cluster import Cluster, run_list, wait_final
from tests.e2e.value_jobs import Project
from tests.framework.waiting import until

PAUSE_S: Final = 0.2  # between two events of a job
STEP: Final = 3  # events of each job that count as progress
SECRET: Final = "only-for-this-test-of-upgrades"
KINDS: Final = ("message", "webhook")
JOBS: Final = """
def messages():
    for file in sorted(Path("@ROOT@").glob("*.queued")):
        yield prime.Event(file.stem, {"id": file.stem})
        file.unlink()


def done(kind, event):
    with open(f"@ROOT@/{kind}.done", "a") as file:
        print(event["id"], file=file)


@prime.job(trigger={"watch": {"function": messages, "every": "1s"}}, **KEYS)
def message(event):
    done("message", event)


@prime.job(trigger={"webhook": {"secret": "HOOK"}}, **KEYS)
def webhook(event):
    done("webhook", event)
"""


class EventLoad:
    """The jobs, and the sender of their events."""

    def __init__(self, root: Path, cluster: Cluster, prefix: list[str]) -> None:
        """Apply the jobs. prefix: that of the `Installation` whose command line applies them."""
        self._root, self._cluster = root, cluster
        self._urls = itertools.cycle(member.url for member in cluster.members)
        self._sent: list[str] = []
        for kind in KINDS:
            (root / f"{kind}.done").touch()
        self._project = Project(root, JOBS)
        self._project.use(cluster.members[0], prefix)
        self._project.apply()
        self._project("secret", "set", "HOOK", stdin=SECRET)

    @contextmanager
    def sending(self) -> Iterator[None]:
        """Send events until the block ends."""
        stop = threading.Event()
        with ThreadPoolExecutor(1) as thread:
            sender = thread.submit(self._send_until, stop)
            try:
                yield
            finally:
                stop.set()
                sender.result()

    def _send_until(self, stop: threading.Event) -> None:
        while not stop.wait(PAUSE_S):
            key = f"{len(self._sent):05}"
            self._sent.append(key)
            (self._root / f"{key}.queued").touch()
            until(lambda: self._is_accepted(key), "an agent accepts the webhook")  # noqa: B023

    def _is_accepted(self, key: str) -> bool:
        """Post an event to the next agent. As the manual advises, only no response and a 5xx status are retried."""
        url = f"{next(self._urls)}/api/v1/projects/p/jobs/webhook/webhook"
        headers = {"Authorization": f"Bearer {SECRET}", "Idempotency-Key": key}
        try:
            response = urllib3.request("POST", url, body=json.dumps({"id": key}), headers=headers, retries=False)
        except urllib3.exceptions.HTTPError:
            return False
        if response.status >= HTTPStatus.INTERNAL_SERVER_ERROR:
            return False
        assert response.status == HTTPStatus.ACCEPTED, response.data
        return True

    def _done(self, kind: str) -> list[str]:
        return sorted((self._root / f"{kind}.done").read_text().split())

    def wait_for_progress(self) -> None:
        """Wait until both jobs have processed some events that are sent from now on."""
        wanted = len(self._sent) + STEP
        until(lambda: all(len(self._done(kind)) >= wanted for kind in KINDS), "events are processed", 120)

    def check_that_each_ran_once(self) -> None:
        """Stop the watcher once it has read everything, and compare the work and the runs with the events."""
        first = self._cluster.members[0]
        until(lambda: not any(self._root.glob("*.queued")), "the watcher reads all messages")
        self._project("job", "disable", "message", "--reason", "the test has ended")
        self._cluster.same_runs(wait_final(first.client(), run)["id"] for run in run_list(first))
        for kind in KINDS:
            runs = first.client().get("/api/v1/runs", project="p", job=kind, limit=1000)["runs"]
            assert [run["state"] for run in runs] == ["success"] * len(self._sent)
            assert self._done(kind) == self._sent
