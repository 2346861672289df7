"""One turn of one system, in a process of its own: libraries remember the servers of the turn before."""

from __future__ import annotations

import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import Final

from tests.bench.runs.celery_peer import Celery
from tests.bench.runs.measure import Figures, measure
from tests.bench.runs.prime import Prime
from tests.bench.runs.procrastinate_peer import Procrastinate
from tests.bench.runs.system import System

PRIME: Final = "prime-"  # then the number of agents
PEERS: Final[dict[str, Callable[[Path], System]]] = {"celery": Celery, "procrastinate": Procrastinate}


def take_turn(name: str, runs: int, clients: int, alone: int) -> tuple[str, Figures]:
    """Measure one system once. Returns what it is, and its figures."""
    with tempfile.TemporaryDirectory(prefix="bench-runs-") as folder:
        root = Path(folder)
        system = Prime(root, int(name.removeprefix(PRIME))) if name.startswith(PRIME) else PEERS[name](root)
        try:
            system.start()
            return f"{system.name} ({system.how})", measure(system, runs=runs, clients=clients, alone=alone)
        finally:
            system.stop()
