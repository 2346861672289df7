"""The graph of `examples/warehouse`, dependency by dependency."""

from __future__ import annotations

from agent.jobspec.render.resources import Resources
from agent.project.checks.offline_checks import check_jobs, validate
from agent.project.folder import load_folder
from tests.cli.examples import INFERRED, MANUAL, WAREHOUSE, WRITTEN

"""It writes the same table as `core.order-facts` and has no schedule: it is drawn, and no run waits for it."""


def test_each_job_depends_on_the_writers_of_what_it_reads() -> None:
    folder = load_folder(WAREHOUSE)
    report = validate(folder)
    assert (report.jobs, report.problems) == (31, [])
    resources: dict[str, Resources] = {}
    written: dict[str, str] = {}
    for job in folder.jobs():
        parsed, found = job.file.parsed, check_jobs(folder, [job])[0].resources
        assert parsed.job is not None
        resources[parsed.job.name] = found
        if parsed.job.dependencies:
            written[parsed.job.name] = " ".join(one.job for one in parsed.job.dependencies)
    inferred = {
        name: " ".join(
            other
            for other, of in sorted(resources.items())
            if of.destination in found.sources and other not in (name, MANUAL)
        )
        for name, found in resources.items()
    }
    assert {name: upstreams for name, upstreams in inferred.items() if upstreams} == INFERRED
    assert written == WRITTEN
