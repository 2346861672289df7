"""A mix of cheap runs, submitted over HTTP to one agent whose clock jumps over the idle hours."""

from __future__ import annotations

import sys
from concurrent.futures import ThreadPoolExecutor

from tests.bench.ageing.clock import Clock
from tests.bench.shop.sites import DAY_S, until
from tests.plugins.attempts import write

BATCH_RUNS = 200
BATCHES_PER_DAY = 40
SWEEPS_PER_DAY = 4
KEEP_DAYS = 2
CLIENTS = 4

FILES = {
    "optimus.yaml": "project: {name: shop}\nnamespaces: [{name: data, job: {path: jobs}}]\n",
    "jobs/this.yaml": "version: 3\nowner: bench\nbehavior: {retry: {count: 0}}\n",
    "jobs/plain/job.yaml": """
name: plain
task: {name: shell, config: {SCRIPT: echo done}}
""",
    "jobs/greeting/job.yaml": """
name: greeting
params: {customer: {type: string}}
run_name: "for {{ .params.customer }}"
task: {name: shell, config: {CUSTOMER: "{{ .params.customer }}", SCRIPT: echo "hello $CUSTOMER"}}
""",
    "jobs/chain/job.yaml": """
name: chain
workdir: shared
steps:
  count: {task: shell, config: {SCRIPT: 'echo "{\\"rows\\": $$}" > "$JOB_DIR/out/outputs.json"'}}
  show: {task: shell, after: [count], config: {ROWS: "{{ .tasks.count.outputs.rows }}", SCRIPT: echo "$ROWS"}}
""",
    "jobs/broken/job.yaml": """
name: broken
workdir: shared
task: {name: shell, config: {SCRIPT: 'echo "Error: no connection to worker $$" >&2; exit 1'}}
""",
    "jobs/report/job.yaml": """
name: report
artifacts: [report.txt]
task: {name: shell, config: {SCRIPT: 'echo "report $$" > "$JOB_DIR/out/report.txt"'}}
""",
    "jobs/jobs.py": f"""
import prime

@prime.job(task={{"config": {{"INSTALL": "false", "PYTHON": {sys.executable!r}}}}})
def totals(customer: str):
    return {{customer: list(range(50))}}
""",
}
MIX = {"plain": 156, "greeting": 20, "chain": 8, "broken": 8, "report": 6, "totals": 2}  # runs per batch
WITH_PARAMS = ("greeting", "totals")
PAGES = ("/overview", "/jobs", "/runs?limit=100", "/problems")


class Workload:
    """The agent and its clients. Retention is short, but caches have their default sizes."""

    def __init__(self, site):
        self._site = site
        self._clock = Clock(site)
        self._batches = 0
        site.environment["PRIME_TASK_NICE"] = "0"  # so that other work on the machine does not starve the tasks
        options = [f"--{kind}-keep={KEEP_DAYS}d" for kind in ("history", "log", "values")]
        (self.agent,) = site.found(1, *options)
        self.agent.api("/cluster/limits", {"finished_keep": KEEP_DAYS * DAY_S}, "PUT")
        write(site.project, FILES)
        site.cli("job", "apply", agent=self.agent)

    @property
    def runs(self):
        """The number of runs so far."""
        return self._batches * BATCH_RUNS

    def run_batch(self):
        """Run one batch of the mix, and then load the web UI's pages."""
        if self._batches and self._batches % (BATCHES_PER_DAY // SWEEPS_PER_DAY) == 0:
            self._clock.sweep_at(self._site.now_s() + DAY_S // SWEEPS_PER_DAY)
        jobs = [job for job, count in MIX.items() for _ in range(count)]
        with ThreadPoolExecutor(CLIENTS) as clients:
            ids = list(clients.map(self._submit, jobs, range(self.runs, self.runs + BATCH_RUNS)))
        self._batches += 1
        self.agent.wait(ids[-1])
        until(lambda: self.agent.metric("prime_runs_finished_total") == self.runs, "a batch to finish", pause_s=0.1)
        for job, run_id in dict(zip(jobs, ids, strict=True)).items():
            run = self.agent.wait(run_id)
            assert run["state"] == ("failed" if job == "broken" else "success"), run
        for page in PAGES:
            self.agent.api(page)

    def _submit(self, job, number):
        body = {"params": {"customer": f"customer-{number}"}} if job in WITH_PARAMS else {}
        return self.agent.api(f"/projects/shop/jobs/{job}/runs", body)["run"]["id"]
