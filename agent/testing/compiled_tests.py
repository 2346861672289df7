"""Runs the tests that only compile a job."""

from __future__ import annotations

import time
from dataclasses import replace
from typing import Final

from agent.jobspec.errors import PluginError, SpecError
from agent.testing.accidents import missing_items, out_of_scope
from agent.testing.case import Case
from agent.testing.comparison import Comparison
from agent.testing.compilation import Compilation
from agent.testing.job_index import JobIndex, errors_of
from agent.testing.members import names_to_run
from agent.testing.outcome import Outcome, State

FOLDER: Final = "/test"  # stands for `.test.dir`: a test without a run has no folder


def run_compiled(index: JobIndex, case: Case) -> Outcome:
    """Run a test with `scope: none`."""
    begin_s = time.perf_counter()
    if case.skip:
        return Outcome(case, State.SKIPPED, reason=case.skip)
    comparison = Comparison(FOLDER)
    try:
        if unused := out_of_scope(index, case):
            return Outcome(case, State.FAILED, tuple(unused), took_s=time.perf_counter() - begin_s)
        by_job = {
            job: Compilation(index, replace(case, job=job), FOLDER) for job in names_to_run(index, case, case.job)
        }
        first = next(iter(by_job.values()))
        for whole in case.expect:
            compilation = by_job.get(whole.address.job, first) if whole.address else first
            for expectation in compilation.parts(whole):
                comparison.compare(expectation.value, compilation.value(expectation), expectation.path)
        comparison.differences += missing_items(index, case, lambda job, task: by_job.get(job, first).item_count(task))
    except SpecError as error:
        return Outcome(case, State.ERROR, reason=errors_of(error, index.folder), took_s=time.perf_counter() - begin_s)
    except (PluginError, ValueError, OverflowError) as error:
        return Outcome(case, State.ERROR, reason=str(error), took_s=time.perf_counter() - begin_s)
    state = State.FAILED if comparison.differences else State.PASSED
    return Outcome(case, state, tuple(comparison.differences), took_s=time.perf_counter() - begin_s)
