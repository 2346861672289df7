"""Measures three job families and a fan-in with 400 recorded days, on real agents that run Python functions.

`loop` compares applying them and adding a key with the same jobs in a loop. `growth` compares a night and the
read-only commands with a tenth of the keys. `elections` does all this on three agents with the default timeouts.
"""

from __future__ import annotations

import argparse
import signal
import sys
import tempfile
from pathlib import Path
from statistics import median

from agent.runtable.rows.replay_rows import TICKS_MAX
from tests.bench.partitions.pipeline import DAYS, JOBS, Families, Loop
from tests.bench.shop.bench import Bench, Release, Row, ratio
from tests.releases.installations import ROOT

ROUNDS = 3  # of the read-only commands


def main() -> None:
    """Measure and print."""
    sections = {"loop": _against_loop, "growth": _growth, "elections": _elections}
    parser = argparse.ArgumentParser(prog="make bench NAME=partitions", description=__doc__)
    parser.add_argument("--keys", type=int, default=500, help="from 10 to 990 (%(default)s)")
    parser.add_argument("--sections", nargs="+", choices=sections, default=list(sections))
    options = parser.parse_args()
    if not 10 <= options.keys <= 990:
        parser.error(f"--keys: expected 10 to 990, got {options.keys}")
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))  # so that the agents are stopped
    with tempfile.TemporaryDirectory(prefix="bench-partitions-") as folder:
        bench = Bench(len(JOBS) * options.keys, Path(folder), Release("this clone", ROOT), None)
        rows = [row for name in options.sections for row in sections[name](bench, options.keys)]
    print(f"| with {options.keys} keys | result | measured |\n|---|---|---|")
    for row in rows:
        print(f"| {row.what} | {row.result} | {row.measured} |")


def _against_loop(bench, keys):
    def costs(kind):
        with kind.started(bench, bench.current, keys) as pipeline:
            first = pipeline.apply()
            pipeline.record_history()
            return {"the first apply": first, "adding one key": pipeline.add_key()}

    families = costs(Families)
    loop = costs(Loop)
    for what in families:
        yield from _ratios(f"{what}, against the loop", [families[what]], [loop[what]])


def _growth(bench, keys):
    against = f"against {keys // 10} keys"
    with Families.started(bench, bench.current, keys // 10) as pipeline:
        small_ms, small = _night_and_queries(pipeline, ROUNDS)
    with Families.started(bench, bench.current, keys) as pipeline:
        large_ms, large = _night_and_queries(pipeline, ROUNDS)
        yield ratio(f"a night's cost per run, {against}: agent", large_ms, small_ms, "ms")
        for what in large:
            yield from _ratios(f"{what}, {against}", large[what], small[what])
        yield from _limits(pipeline, "one agent")


def _elections(bench, keys):
    with Families.started(bench, bench.current, keys, agents=3) as pipeline:
        _night_and_queries(pipeline, rounds=1)
        yield from _limits(pipeline, "three agents")
        yield Row("elections on three agents", str(pipeline.elections()))


def _night_and_queries(pipeline, rounds):
    """Return a night's cost per run and each command's costs. Each round adds a key, so no cached answer is current."""
    pipeline.apply()
    pipeline.record_history()
    night_ms = pipeline.night_ms()
    costs = {}
    for _ in range(rounds):
        pipeline.add_key()
        for what, cost in pipeline.queries().items():
            costs.setdefault(what, []).append(cost)
    missing = pipeline.missing_ticks()
    assert missing == rounds * len(JOBS) * (DAYS + 1), f"the new keys miss {missing} ticks"
    return night_ms, costs


def _limits(pipeline, where):
    if len(JOBS) * len(pipeline.keys) * DAYS > TICKS_MAX:
        yield Row(f"rejecting a backfill of all days on {where}", f"{pipeline.oversized_backfill().total_s:.2f} s")
    yield Row(f"applying an edit on {where}", f"{pipeline.reapply().total_s:.2f} s")
    yield Row(f"peak memory per agent on {where}", f"{pipeline.peak_mib()} MiB")


def _ratios(what, costs, against):
    for who, field in (("agent", "agent_s"), ("agent and CLI", "total_s")):
        medians_ms = [1000 * median(getattr(cost, field) for cost in side) for side in (costs, against)]
        yield ratio(f"{what}: {who}", *medians_ms, "ms")


if __name__ == "__main__":
    main()
