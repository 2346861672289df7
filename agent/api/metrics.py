"""Prometheus metrics that are counted as things happen, outside `apply`. `exposition.py` computes the others."""

from __future__ import annotations

from http import HTTPStatus
from typing import Final

import prometheus_client as client
from prometheus_client.registry import Collector

from agent.api.metric_definitions import MEASURES
from agent.replication.replica import Replica
from agent.runtable.rows.model import Origin, Run
from agent.worker.attempt import LocalAttempt
from agent.worker.worker import Worker

LIMITS: Final = ("rate", "tries", "uploads", "streams", "waits", "connections")
METHODS: Final = frozenset({"GET", "POST", "PUT", "DELETE", "HEAD", "OPTIONS"})

client.disable_created_metrics()  # type: ignore[no-untyped-call]  # it would add an unused series for each metric


class Metrics:
    """The metrics of one agent, in their own registry."""

    def __init__(self) -> None:
        self._registry = client.CollectorRegistry()
        client.ProcessCollector(registry=self._registry)
        self._requests = self._counter("prime_http_requests_total")
        self._errors = self._counter("prime_http_errors_total")  # starts at 0, unlike the series of each route
        self._request_seconds = self._histogram("prime_http_request_duration_seconds")
        self._turned_away = self._counter("prime_http_turned_away_total")
        self._limited = self._counter("prime_http_limited_total")
        for limit in LIMITS:
            self._limited.labels(limit)  # start at 0, so that `rate` sees the first increase
        self._start_seconds = self._histogram("prime_executor_start_duration_seconds")
        self._delay_seconds = self._histogram("prime_schedule_delay_seconds")
        self._fsync_seconds = self._histogram("prime_raft_fsync_duration_seconds")
        self._commit_seconds = self._histogram("prime_raft_commit_duration_seconds")
        self._loop_seconds = self._histogram("prime_loop_delay_seconds")

    def _counter(self, name: str) -> client.Counter:
        return client.Counter(name, MEASURES[name].text, MEASURES[name].labels, registry=self._registry)

    def _histogram(self, name: str) -> client.Histogram:
        definition = MEASURES[name]
        return client.Histogram(
            name, definition.text, definition.labels, buckets=definition.buckets, registry=self._registry
        )

    # -- counted as it happens ---------------------------------------------------------------------------------------

    def watch(self, replica: Replica, worker: Worker) -> None:
        """Measure durations in the replica and the worker from now on."""
        replica.driver.on_sync = self._fsync_seconds.observe
        replica.driver.on_commit = self._commit_seconds.observe
        replica.driver.ticks.on_late = self._loop_seconds.observe
        worker.runner.on_started = lambda attempt, took_s: self._started(replica, attempt, took_s)

    def _started(self, replica: Replica, attempt: LocalAttempt, took_s: float) -> None:
        """Record how long an engine took to start an attempt, and the delay of the run if this is its first attempt."""
        self._start_seconds.labels(attempt.executor).observe(took_s)
        run = replica.run(attempt.run_id)
        if run is not None and attempt.number == 1 and attempt.instance == _first(run):
            due_ms = run.scheduled_at_ms if run.origin is Origin.SCHEDULE else run.due_since_ms
            self._delay_seconds.labels(run.origin).observe(max(0, replica.clock_ms() - due_ms) / 1000)

    def turned_away(self, code: str) -> None:
        """Count a request that access control refused. code: the error code."""
        self._turned_away.labels(code).inc()

    def limited(self, limit: str) -> None:
        """Count a request that was refused because of a limit."""
        self._limited.labels(limit).inc()

    def request(self, method: str, route: str, status: int, took_s: float) -> None:
        """Count a response."""
        self._requests.labels(method if method in METHODS else "other", route, str(status)).inc()
        self._errors.inc(status == HTTPStatus.INTERNAL_SERVER_ERROR)
        self._request_seconds.labels(route).observe(took_s)

    # -- measured ----------------------------------------------------------------------------------------------------

    def text(self, scraped: Collector) -> bytes:
        """Return the text for Prometheus: the counted metrics, then those of `scraped`."""
        return client.generate_latest(self._registry) + client.generate_latest(scraped)


def _first(run: Run) -> str:
    """Return the name of a run's first instance, or of its first item."""
    first = next((instance for instance in run.instances if not instance.plan.after), None)
    return "" if first is None else f"{first.plan.name}.0" if first.items else first.plan.name
