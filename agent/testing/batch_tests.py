"""Tests with `with.batch`, which check that one long window writes the same data as its ticks one by one."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from itertools import islice
from typing import Any

from agent.jobspec.batches import cut
from agent.jobspec.checks.compare_checks import runs_sql
from agent.jobspec.data_windows import DataWindows
from agent.jobspec.instances import tasks_of
from agent.jobspec.render.compile import raw_config
from agent.jobspec.timeline import BEGINNING_MS
from agent.testing.case import FILE, Address, Case, Given, World
from agent.testing.comparison import Comparison, Difference
from agent.testing.compilation import bundle_for
from agent.testing.job_index import JobIndex
from agent.testing.run_results import RunResults
from agent.testing.sandbox import NotPossible, Sandbox
from agent.util.timestamps import milliseconds, timestamp
from prime._contract import BATCH, ONLY_COMPARES

Ended = tuple[str, dict[str, dict[str, Any]]]
"""The common state of some runs, and the runs by job."""


class BatchTest:
    """The runs of one such test. `wait` returns the result of a submitted run. Methods raise NotPossible."""

    def __init__(self, index: JobIndex, case: Case, wait: Callable[[dict[str, Any]], Ended]) -> None:
        self._index = index
        self._case = case
        self._wait = wait
        bundle = bundle_for(index, case, "")
        size = case.with_.batch
        self._ticks = sorted(islice(bundle.timeline.within(BEGINNING_MS, milliseconds(case.at), reverse=True), size))
        self._windows = DataWindows.of(bundle)
        if [len(batch) for batch in cut(self._windows, self._ticks, size)] != [size]:
            raise NotPossible(f"with.batch: {case.job} needs {size} ticks with adjacent windows up to `at`")
        self._files = [one for one in case.expect if one.address is not None and one.address.name.startswith(FILE)]
        sql_tasks = {name: task for name, task in tasks_of(bundle.job).items() if runs_sql(bundle, task)}
        self._compared = {name for name, task in sql_tasks.items() if raw_config(bundle, task).get("COMPARE")}

    def run_together(self, sandbox: Sandbox) -> Ended:
        """Run all ticks as one batch."""
        if World.REAL not in sandbox.given.values():
            raise NotPossible("with.batch: every task is mocked; add `given: {all: real}`")
        state, runs = self._run(sandbox, self._ticks, sandbox.given, {BATCH: str(len(self._ticks))})
        tasks = (one for run in runs.values() for one in run["instances"] if one["type"] == "task")
        if state == "skipped" or any(attempt["state"] == "skipped" for one in tasks for attempt in one["attempts"]):
            raise NotPossible("with.batch: a task skipped itself, which would fail a real batch")
        return state, runs

    def compare_with_single_runs(self, batched: Sandbox) -> list[Difference]:
        """Run the ticks one by one in another test folder, and return how their data differs."""
        together = self._selected_rows(batched)
        with Sandbox(batched.client, self._index, self._case) as single:
            single.apply()
            for tick_ms in self._ticks:
                state, runs = self._run(single, [tick_ms], single.given, {})
                results = self._results(single, state, runs)
                if state not in ("success", "skipped"):
                    return [
                        self._difference("\n".join([f"{timestamp(tick_ms)} failed by itself", *results.failures()]))
                    ]
            singly = self._selected_rows(single)
            comparison = Comparison(single.folder)
            for one in self._files:
                comparison.compare(one.value, results.value(one), f"{one.path} (one by one)")
            has_files = any(results.value(one) is not None for one in self._files)
        for name in sorted(together.keys() & singly.keys()):
            if together[name]["hash"] != singly[name]["hash"]:
                shown = f"as a batch: {together[name]['sample']}\none by one: {singly[name]['sample']}"
                comparison.differences.append(self._difference(f"the COMPARE rows of {name} differ\n{shown}"))
        if not (comparison.differences or has_files or any(selected["rows"] for selected in singly.values())):
            cure = "expect a `file:` that the job writes, or give its sql task a COMPARE query and some input rows"
            raise NotPossible(f"with.batch: there are no files or rows to compare; {cure}")
        return comparison.differences

    def _run(self, sandbox: Sandbox, ticks: list[int], given: Mapping[Address, Given], config: dict[str, str]) -> Ended:
        """Run the job, or each of its members, once for some ticks."""
        window = {"start": timestamp(self._windows.at(ticks[0])[0]), "end": timestamp(self._windows.at(ticks[-1])[1])}
        runs: dict[str, dict[str, Any]] = {}
        for job in sandbox.jobs:
            started = sandbox.start_run(job.spec.name, given, config, scheduled_at=timestamp(ticks[-1]), window=window)
            runs |= self._wait(started)[1]
        others = {run["state"] for run in runs.values()} - {"success"}
        return min(others, key=lambda state: state == "skipped", default="success"), runs

    def _selected_rows(self, sandbox: Sandbox) -> dict[str, dict[str, Any]]:
        """Return what COMPARE selects over the whole range, by instance, without running the job's queries."""
        given = {at: one for at, one in sandbox.given.items() if at.name in self._compared or one is not World.REAL}
        if World.REAL not in given.values():
            return {}
        state, runs = self._run(sandbox, self._ticks, given, {ONLY_COMPARES: "true"})
        if state != "success":
            raise NotPossible(
                "\n".join(["with.batch: COMPARE failed", *self._results(sandbox, state, runs).failures()])
            )
        return {
            f"{job}/{one['instance']}": one["outputs"]["compared"]
            for job, run in runs.items()
            for one in sandbox.client.get(["runs", run["id"], "outputs"])["outputs"]
            if "compared" in (one["outputs"] or ())
        }

    def _results(self, sandbox: Sandbox, state: str, runs: dict[str, dict[str, Any]]) -> RunResults:
        return RunResults(sandbox.client, sandbox.jobs[0].spec.name, state, runs, sandbox.folder, sandbox.is_real)

    def _difference(self, message: str) -> Difference:
        return Difference(self._case.position, "with.batch", message)
