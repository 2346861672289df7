"""The jobs that simulated users run, with limits, dependencies and notifications."""

from __future__ import annotations

from typing import Final

from agent.service.context import JobFile

PROJECT: Final = "p"
PROJECT_CONFIG: Final = {"pool.narrow": "2", "dependency.poke_interval": "2s"}
HOUR_MS: Final = 3_600_000  # between two ticks of `source` and `report`

_JOB: Final = """
version: 3
name: {name}
owner: somebody
schedule: {{start_date: "2023-01-01", interval: "{interval}"}}
task: {{name: container, executor: sim, config: {{IMAGE: work}}, window: {{size: 2h}}}}
metadata: {{scheduler: {{pool: "{pool}", priority_weight: {weight}}}}}
behavior:
  timeout: 40s
  queue_timeout: 60s
  retry: {{count: 1, delay: 1s}}
{rest}
"""
_TOLD: Final = """
  webhook:
    - on: success
      endpoints: [{url: 'http://hook.test/success'}, {url: 'http://broken.test/'}]
    - on: failure
      endpoints: [{url: 'http://busy.test/failure'}, {url: 'http://gone.test/'}]
    - on: retry
      endpoints: [{url: 'http://busy.test/retry'}]
    - on: replay
      endpoints: [{url: 'http://hook.test/replay'}]
"""
_PROBLEMS: Final = "  webhook: [{on: problem, endpoints: [{url: 'http://hook.test/problem'}]}]\n"
_WATCHED: Final = """
  notify:
    - {on: sla_miss, config: {after_tick: 8s}, channels: ['slack://#late']}
  webhook:
    - on: sla_miss
      endpoints: [{url: 'http://hook.test/late'}]
    - on: problem
      endpoints: [{url: 'http://hook.test/problem'}]
"""
_DEPENDS: Final = """
dependencies:
  - {job: source, timeout: 20s}
  - {http: {name: door, url: 'http://door.test/{{ .SCHEDULE_TIME }}'}, timeout: 20s}
"""

LIMITED: Final = ("alone", "two", "skips", "newest")
SOURCE: Final = "source"
REPORT: Final = "report"


def _job(name: str, rest: str, *, pool: str = "", weight: int = 1, interval: str = "0 * * * *") -> JobFile:
    text = _JOB.format(name=name, rest=rest, pool=pool, weight=weight, interval=interval)
    return JobFile(f"{name}/job.yaml", text)


def scheduled(name: str, every_s: int) -> JobFile:
    """A job that runs by itself."""
    return _job(name, SCHEDULED[name], interval=f"@every {every_s}s")


SCHEDULED: Final = {  # by name, the rest of `behavior`
    "often": "",
    "all": "  catch_up: true\n  max_active_runs: 2\n" + _WATCHED,
    "newest_tick": "  overlap: skip\n" + _TOLD,
}


JOBS: Final = (
    _job("alone", "  max_active_runs: 1\n" + _TOLD, weight=5),
    _job("two", "  max_active_runs: 2\n", pool="narrow"),
    _job("skips", "  overlap: skip\n"),
    _job("newest", "  overlap: cancel_previous\n" + _TOLD),
    _job(SOURCE, "  on_agent_lost: rerun\n" + _PROBLEMS),
    _job(REPORT, "  max_active_runs: 3\n" + _TOLD + _DEPENDS),
)
WITH_STATE: Final = _job("cursor", "state: {runs: []}\n")  # its task adds the id of its run
WITH_APPROVAL: Final = JobFile(
    "publish/job.yaml",
    _JOB.format(name="publish", rest="", pool="", weight=9, interval="0 * * * *").replace(
        "window:", "approval: {within: 12s}, window:"
    ),
)
