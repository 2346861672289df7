"""A program that collects tests once, and runs their batches in forked processes, several at a time.

Arguments that it does not know go to pytest: `python -m tests.framework.lanes tests/api -k repair`. Each fork
continues as an ordinary session of pytest that has only the tests of its batch. With pytest-xdist, each worker would
collect all tests.
"""

from __future__ import annotations

import argparse
import atexit
import os
import pkgutil
import shutil
import signal
import sys
import tempfile
import threading
import time
import warnings
from collections import Counter
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from importlib import import_module
from pathlib import Path
from typing import Final

import coverage
import pytest

from tests.framework.batches import PARTS, Batch, batches_of, is_in_parts

CORE: Final = ("agent/jobspec", "agent/runtable")  # what the gate of coverage is about
MEMORY: Final = Path("/dev/shm")
MEMORY_FREE_MIN: Final = 4 * 2**30
FILLER_TIMEOUT_S: Final = 1800  # such a test can wait long for a processor
FAILURE_LINES_MAX: Final = 10  # shown at once; the output of the batch has all


@dataclass(frozen=True, slots=True)
class Started:
    """A batch that runs. results: the folder of its output. scratch: that of its tests' files."""

    batch: Batch
    results: Path
    scratch: Path


class Lanes:
    """A plugin that forks a process for each batch, in place of running the tests."""

    def __init__(self, count: int, parts: list[str], results: Path, measurement: coverage.Coverage | None) -> None:
        self._count = count
        self._parts = parts
        self._results = results
        self._measurement = measurement
        self._running: dict[int, Started] = {}  # by their process numbers
        self._failures: list[str] = []

    def pytest_collection_modifyitems(self, items: list[pytest.Item]) -> None:
        if self._parts:
            items[:] = [test for test in items if is_in_parts(test, self._parts)]

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtestloop(self, session: pytest.Session) -> bool | None:
        """Return True after the last batch. In a fork, return None, so that pytest runs the tests."""
        if session.testsfailed or session.config.option.collectonly or not session.items:
            return None  # pytest reports that
        waiting = batches_of(session.items)
        _show(f"{len(session.items)} tests in {len(waiting)} batches")
        try:
            while waiting or self._running:
                batch = self._next_of(waiting)
                if batch is None:
                    self._await_one()
                    continue
                waiting.remove(batch)
                if self._fork(batch, session) == 0:
                    return None
        finally:
            self._interrupt()
        for failure in self._failures:
            _show(failure)
        session.testsfailed = len(self._failures)
        session.config.option.verbose = -2  # else this process ends with "no tests ran"
        return True

    def _next_of(self, waiting: list[Batch]) -> Batch | None:
        """Return the first batch that may start now. One with a low priority can run in addition to the lanes."""
        groups = [one.batch.group for one in self._running.values()]
        if any(group.is_exclusive for group in groups):
            waiting = [batch for batch in waiting if not batch.group.is_exclusive]
        if sum(not group.is_filler for group in groups) >= self._count:
            waiting = [batch for batch in waiting if batch.group.is_filler]
        return waiting[0] if waiting and len(groups) <= self._count else None

    def _fork(self, batch: Batch, session: pytest.Session) -> int:
        """Start a batch. Return its process number, and 0 in that process."""
        place = MEMORY if batch.group.is_in_memory and _memory_has_room() else None
        started = Started(batch, self._results / batch.name, Path(tempfile.mkdtemp(dir=place)))
        started.results.mkdir(parents=True, exist_ok=True)
        assert threading.active_count() == 1
        with warnings.catch_warnings(action="ignore", category=DeprecationWarning):  # about native libraries' threads
            pid = os.fork()
        if pid:
            self._running[pid] = started
        else:
            self._running.clear()
            Worker(started, self._measurement).take_over(session)
        return pid

    def _await_one(self) -> None:
        """Wait for the end of a batch, and report it. Its files stay after a failure."""
        pid, status = os.wait()
        ended = self._running.pop(pid, None)
        if ended is None:  # an import has started it
            return
        code = os.waitstatus_to_exitcode(status)
        output = (ended.results / "output").read_text(errors="replace")
        lines = output.splitlines()
        if code == 0 and (ended.results / "complete").exists():
            _show(f"{ended.batch.name}: {lines[-1]}")
            shutil.rmtree(ended.scratch, ignore_errors=True)  # containers leave files of other users
            return
        _show(f"{ended.batch.name}:\n{output}")
        self._failures += [line for line in lines if line.startswith(("FAILED ", "ERROR tests/"))]
        self._failures.append(f"{ended.batch.name} has failed: exit code {code}, files in {ended.scratch}")

    def _interrupt(self) -> None:
        """Pass Ctrl-C on to the batches that still run, and let their fixtures clean up."""
        for pid in self._running:
            with suppress(ProcessLookupError):
                os.killpg(pid, signal.SIGINT)
        for pid in self._running:
            os.waitpid(pid, 0)


class Worker:
    """A plugin in the process of one batch. It shows failures at once, and records the seconds of each file."""

    def __init__(self, started: Started, measurement: coverage.Coverage | None) -> None:
        self._started = started
        self._measurement = measurement
        self._terminal = os.dup(sys.stdout.fileno())
        self._seconds = Counter[str]()
        self._cpu_seconds = Counter[str]()
        self._ended_tests = 0

    def take_over(self, session: pytest.Session) -> None:
        """Give the forked session its own tests, folder and output."""
        batch = self._started.batch
        config = session.config
        os.setpgid(0, 0)
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
        with suppress(PermissionError):
            os.nice(batch.group.nice)
        if batch.group.is_filler:
            for test in batch.tests:
                test.add_marker(pytest.mark.timeout(FILLER_TIMEOUT_S), append=False)
        self._start_measuring()
        self._redirect_output(config)
        session.items = batch.tests
        session.testscollected = len(batch.tests)
        config._tmp_path_factory._given_basetemp = self._started.scratch  # pytest has read --basetemp already
        reporter = config.pluginmanager.get_plugin("terminalreporter")
        reporter.stats.pop("deselected", None)
        reporter.pytest_sessionstart(session)  # its clock starts again
        config.pluginmanager.register(self)

    def _redirect_output(self, config: pytest.Config) -> None:
        capture = config.pluginmanager.get_plugin("capturemanager")
        capture.stop_global_capturing()  # all forks would share its temporary files
        with (self._started.results / "output").open("w") as output, Path(os.devnull).open() as nothing:
            os.dup2(nothing.fileno(), 0)
            os.dup2(output.fileno(), 1)
            os.dup2(output.fileno(), 2)
        capture.start_global_capturing()
        capture.suspend_global_capture()

    def _start_measuring(self) -> None:
        if self._measurement is None:
            return
        if self._started.batch.group.is_measured:
            self._measurement.start()
        else:
            self._measurement = None
            os.environ.pop("COVERAGE_PROCESS_CONFIG", None)  # it has subprocesses measured

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_call(self, item: pytest.Item) -> Iterator[None]:
        if self._measurement is None or not item.get_closest_marker("no_cover"):
            return (yield)
        self._measurement.stop()
        try:
            return (yield)
        finally:
            self._measurement.start()

    @pytest.hookimpl(wrapper=True)
    def pytest_runtest_protocol(self, item: pytest.Item) -> Iterator[None]:
        file = item.nodeid.partition("::")[0]
        began_s = time.monotonic()
        began_cpu_s = _cpu_s()
        result = yield
        self._seconds[file] += time.monotonic() - began_s
        self._cpu_seconds[file] += _cpu_s() - began_cpu_s
        self._ended_tests += 1
        return result

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if report.failed:
            causes = [line for line in report.longreprtext.splitlines() if line.startswith("E ")]
            lines = [f"FAILED {report.nodeid}", *causes[:FAILURE_LINES_MAX], ""]
            os.write(self._terminal, "\n".join(lines).encode(errors="replace"))

    def pytest_sessionfinish(self) -> None:
        rows = [f"{seconds:7.1f} {self._cpu_seconds[file]:7.1f} {file}\n" for file, seconds in self._seconds.items()]
        (self._started.results / "seconds").write_text("".join(rows))
        if self._ended_tests == len(self._started.batch.tests):  # a test can also end its process with exit code 0
            (self._started.results / "complete").touch()


def _cpu_s() -> float:
    """Return the CPU time of this process, and of the children for whose end it has waited."""
    times = os.times()
    return times.user + times.system + times.children_user + times.children_system


def _memory_has_room() -> bool:
    """Return whether tests can keep their files in memory, including programs. A container has only 64 MB there."""
    if not os.access(MEMORY, os.W_OK) or os.statvfs(MEMORY).f_flag & os.ST_NOEXEC:
        return False
    return shutil.disk_usage(MEMORY).free >= MEMORY_FREE_MIN


def _measure_imports(measurement: coverage.Coverage) -> None:
    """Record the lines that the import of the core runs. Measuring the whole collection would double its time."""
    measurement.start()
    for folder in CORE:
        package = import_module(folder.replace("/", "."))
        for module in pkgutil.walk_packages(package.__path__, f"{package.__name__}."):
            import_module(module.name)
    measurement.stop()


def _show(text: str) -> None:
    print(text, flush=True)  # noqa: T201


def main() -> int:
    """Run the tests, and return pytest's exit code. Each fork also returns from here."""
    parser = argparse.ArgumentParser(prog="python -m tests.framework.lanes", description=__doc__, allow_abbrev=False)
    parser.add_argument("--lanes", type=int, default=3, help="the number of batches that run at a time")
    parser.add_argument("--results", type=Path, default=Path(".venv/lanes"), help="gets a folder for each batch")
    parser.add_argument("--part", choices=[*PARTS, "rest"], help="run one part of CI; `rest` runs all these parts")
    parser.add_argument("--measure", action="store_true", help="record the coverage of the pure core")
    options, for_pytest = parser.parse_known_args()
    if options.lanes < 1:
        parser.error(f"--lanes: expected at least 1, got {options.lanes}")
    results = options.results.absolute()
    for earlier in results.glob("*/complete"):
        earlier.unlink()
    measurement = None
    if options.measure:
        measurement = coverage.Coverage(results / "coverage", source=list(CORE))
        _measure_imports(measurement)
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    parts = [part for part in PARTS if options.part in (part, "rest")]
    code = pytest.main(["-q", "--color=no", *for_pytest], [Lanes(options.lanes, parts, results, measurement)])
    if measurement is not None and coverage.Coverage.current() is measurement:
        measurement.stop()
        measurement.save()
    return code


if __name__ == "__main__":
    exit_code = main()
    atexit._run_exitfuncs()
    sys.stdout.flush()
    os._exit(exit_code)  # each fork would copy the memory of all collected tests, only to free it
