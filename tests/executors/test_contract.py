"""The contract, asked of the engines that need nothing from outside."""

from __future__ import annotations

import itertools
import os
import signal
from collections.abc import Iterator
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from executors.base import AttemptSpec, Executor
from executors.mock import MockEngine, MockExecutor
from executors.privileges import User, look_up
from executors.process import ProcessExecutor
from tests.executors.contract import (
    AdoptionContract,
    CapturedLogContract,
    ExecutorContract,
    ShellContract,
    ShellUnderTest,
    Work,
)
from tests.executors.processes import left_of
from tests.executors.shared_mock import SharedMockExecutor
from tests.framework.open_files import open_files, opened_since


class ProcessUnderTest(ShellUnderTest):
    """Local processes below a temporary directory."""

    def __init__(self, root: Path, user: User | None = None) -> None:
        super().__init__(root)
        self._user = user

    def executor(self) -> Executor:
        return ProcessExecutor(self.root / "attempts", self._user)


class MockUnderTest:
    """One engine in memory for all executors of a test."""

    def __init__(self, kind: type[MockExecutor] = MockExecutor) -> None:
        self._kind = kind
        self._engine = MockEngine()
        self._numbers = itertools.count(1)

    def executor(self) -> Executor:
        return self._kind(self._engine)

    def spec(self, work: Work) -> AttemptSpec:
        name = f"prime-test-{next(self._numbers)}"
        nowhere = Path("/nonexistent") / name
        return AttemptSpec(name, nowhere, nowhere, environment=work.mock, labels={"prime.test": "contract"})

    def starts(self, spec: AttemptSpec) -> int:
        return self._engine.starts[spec.name]

    async def release(self, spec: AttemptSpec) -> None:
        self._engine.release(spec.name)


def undisturbed(under_test: ProcessUnderTest) -> Iterator[ProcessUnderTest]:
    """Give it to a test, which must leave nothing."""
    before = open_files()
    yield under_test
    left = [pid for spec in under_test.specs for pid in left_of(spec)]
    for pid in left:  # a test that failed must not burden those after it
        os.kill(pid, signal.SIGKILL)
    assert left == []
    assert not opened_since(before)


class TestProcess(ExecutorContract, ShellContract, CapturedLogContract):
    """Each test leaves no process and no open file behind."""

    @pytest.fixture
    def under_test(self, tmp_path: Path) -> Iterator[ProcessUnderTest]:
        yield from undisturbed(ProcessUnderTest(tmp_path))


@pytest.mark.system
@pytest.mark.slow
@pytest.mark.skipif(os.geteuid() != 0, reason="only root can run work as somebody else")
class TestProcessAsAnotherUser(ExecutorContract, ShellContract):
    """The same promises, where the work is another user's than the agent. Its log is written as any."""

    @pytest.fixture
    def under_test(self) -> Iterator[ProcessUnderTest]:
        with TemporaryDirectory(prefix="prime-test-") as root:  # pytest's own are closed to others
            yield from undisturbed(ProcessUnderTest(Path(root), look_up("nobody")))


class TestMock(ExecutorContract):
    """No shell, no segments."""

    @pytest.fixture
    def under_test(self) -> MockUnderTest:
        return MockUnderTest()


class TestSharedMock(AdoptionContract):
    """The same engine, which several agents have in common."""

    @pytest.fixture
    def under_test(self) -> MockUnderTest:
        return MockUnderTest(SharedMockExecutor)
