"""The search: runs the cases of some seeds both ways, follows prime's advice, and counts what it sees."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import Final

from tests.scripts.cases import Case, draw
from tests.scripts.checkout import Run, run_directly
from tests.scripts.cluster import Cluster, Outcome, run_cases
from tests.scripts.oracle import Finding, findings, with_advice

BATCH_SEEDS: Final = 50
NOISE_MAX: Final = 0.1  # the share of harmless scripts that may get a warning


@dataclass(frozen=True)
class Result:
    """One case, run both ways. advised: the topics for which it has followed prime's advice."""

    case: Case
    direct: Sequence[Run]
    outcome: Outcome
    advised: set[str] = field(default_factory=set)

    @property
    def findings(self) -> list[Finding]:
        """What is wrong with it."""
        return findings(self.case, self.direct, self.outcome, self.advised)

    @property
    def is_noise(self) -> bool:
        """Whether prime has complained about a harmless script, or failed it."""
        is_green = [run.succeeded for run in self.outcome.runs] == [True, True]
        return self.case.is_harmless and (bool(self.outcome.messages) or not is_green)


def search(cluster: Cluster, seeds: Sequence[int]) -> Iterator[Result]:
    """Yield the result of each seed, and that of its case after following any advice."""
    for start in range(0, len(seeds), BATCH_SEEDS):
        cases = [draw(seed) for seed in seeds[start : start + BATCH_SEEDS]]
        outcomes = run_cases(cluster, cases)
        changed = []
        for case in cases:
            direct = run_directly(case, cluster.folder / "direct" / case.name)
            yield Result(case, direct, outcomes[case.name])
            advised_case, topics = with_advice(case, outcomes[case.name])
            if topics:
                changed.append((advised_case, direct, topics))
        if changed:
            outcomes = run_cases(cluster, [case for case, _direct, _topics in changed])
            yield from (Result(case, direct, outcomes[case.name], topics) for case, direct, topics in changed)


def counts_of(result: Result) -> Counter[str]:
    """Return what a result adds to the summary."""
    if result.advised:
        return Counter(advised=1, failures=int(bool(result.findings)))
    runs = result.outcome.runs
    return Counter(
        rejected=int(not runs),
        failed=int(not all(run.succeeded for run in runs)),
        different=int(bool(runs) and list(result.direct) != runs),
        harmless=int(result.case.is_harmless),
        noise=int(result.is_noise),
        failures=int(bool(result.findings)),
    )
