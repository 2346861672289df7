"""The window of the preset that a job names."""

from agent.jobspec.bundle import preset_of
from agent.jobspec.files.job import parse_job

HEAD = "version: 3\nname: load\nowner: me\nrun: load\n"


def test_a_preset_without_a_zone_takes_that_of_the_job():
    job = parse_job(f"{HEAD}timezone: Europe/Berlin\ntask: {{window: {{preset: yesterday}}}}", "job.yaml").job
    window = preset_of(job, {"yesterday": {"size": "1d"}})
    assert (window.size, window.location) == ("1d", "Europe/Berlin")
    assert preset_of(job, {"yesterday": {"size": "1d", "location": "UTC"}}).location == "UTC"
    assert preset_of(job, {}) is None
