"""The place where mutants are tried: a copy of the packages for each worker, and a process that runs tests in it."""

from __future__ import annotations

import compileall
import os
import py_compile
import shutil
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path
from types import TracebackType
from typing import Final, Self

import msgspec

from tests.mutants.mutant import ROOT, Mutant, path_of
from tests.mutants.stem import Result, Trial

COPIED: Final = ("consensus", "tests/consensus", "tests/framework", "tests/simulator", "tests/mutants")
COPIED_FILES: Final = ("tests/__init__.py",)
# The tests of each module, the fastest first.
CORE: Final = (
    *("test_configuration", "test_progress", "test_log", "test_raft_paper_safety", "test_raft_paper"),
    *("test_node_rules", "test_election_rules", "test_replication_rules", "test_scenarios"),
    *("test_configuration_at_apply", "test_refused_votes", "test_turns"),
)
DISK: Final = (
    *("disk/test_durable_rules", "disk/test_vote_file", "disk/test_durable_snapshots"),
    *("disk/test_durable_damage", "disk/test_durable_log"),
)
WAL: Final = ("disk/test_wal_verify", "disk/test_wal")
CORE_MODULES: Final = (
    *("node", "raft", "leader", "follower", "log"),
    *("progress", "quorum", "configuration", "read_index", "snapshot_chunks", "turns"),
)
TESTS: Final = {
    **dict.fromkeys(CORE_MODULES, CORE),
    "snapshot_chunks": ("test_chunk_pace", "test_snapshot_chunks"),
    "storage": (*CORE, *DISK),
    **dict.fromkeys(("vote_file", "durable_log", "wal_entries", "wal_replay", "wal_recovery", "wal_snapshot"), DISK),
    **dict.fromkeys(("wal", "wal_scan", "wal_verify", "wal_format", "snapshot_files", "filesystem"), (*WAL, *DISK)),
}
SIMULATED: Final = frozenset({*CORE_MODULES, "storage"} - {"snapshot_chunks"})
HANG_CORE_S: Final = 5  # of CPU; a test of the core takes 0.1, a seed 0.03 in the mean
HANG_DISK_S: Final = 60  # the longest takes 5


@dataclass(frozen=True, slots=True)
class Verdict:
    """The result of a mutant."""

    mutant: Mutant
    result: Result

    @property
    def survived(self) -> bool:
        """Whether nothing has caught it."""
        return not self.result.how and not self.result.undecided

    @property
    def what(self) -> str:
        """What caught it, as text; empty if it has survived."""
        result = self.result
        if result.undecided:
            return f"UNDECIDED: {result.problem}"
        return f"{f'{result.how} in ' if result.how in ('hang', 'crash') else ''}{', '.join(result.caught)}"


def copy_packages(folder: Path, root: Path = ROOT) -> None:
    """Copy what trials need, compiled so that only content decides whether a file is compiled again."""
    for name in COPIED:
        shutil.copytree(root / name, folder / name, ignore=shutil.ignore_patterns("__pycache__"))
    for name in COPIED_FILES:
        shutil.copy(root / name, folder / name)
    compileall.compile_dir(folder, quiet=2, invalidation_mode=py_compile.PycInvalidationMode.CHECKED_HASH)


def trial_of(module: str, seeds: tuple[int, ...], *, tested: bool = True) -> Trial:
    """Return what to run for a mutant of a module: its tests, and then the simulator. tested: include the tests."""
    tests = tuple(f"tests/consensus/{name}.py" for name in TESTS[module]) if tested else ()
    simulated = module in SIMULATED
    return Trial(tests, seeds if simulated else (), hang_s=HANG_CORE_S if simulated else HANG_DISK_S)


class Bench:
    """One worker's copy and process."""

    def __init__(self, folder: Path) -> None:
        """folder: a copy (`copy_packages`) of its own."""
        self._folder = folder
        hidden = ("COVERAGE", "COV_", "PYTEST")
        environment = {name: value for name, value in os.environ.items() if not name.startswith(hidden)}
        self._process = subprocess.Popen(
            [sys.executable, "-m", "tests.mutants.stem"],
            cwd=folder,
            env={**environment, "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
        )

    def run(self, trial: Trial) -> Result:
        """Run a trial on the present content of the copy."""
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        self._process.stdin.write(msgspec.json.encode(trial) + b"\n")
        self._process.stdin.flush()
        return msgspec.json.decode(self._process.stdout.readline(), type=Result)

    def judge(self, mutant: Mutant, seeds: tuple[int, ...], *, tested: bool = True) -> Verdict:
        """Try one mutant, and put the original back. tested: by the tests first."""
        path = self._folder / path_of(mutant.module)
        original = path.read_text()
        path.write_text(mutant.applied(original))
        try:
            return Verdict(mutant, self.run(trial_of(mutant.module, seeds, tested=tested)))
        finally:
            path.write_text(original)

    def close(self) -> None:
        """End the process."""
        assert self._process.stdin is not None
        assert self._process.stdout is not None
        self._process.stdin.close()
        self._process.wait()
        self._process.stdout.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()
