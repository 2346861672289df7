"""The same three functions for each system. The last one writes a file, which proves that all have run."""

from __future__ import annotations

from typing import Final

RESULT: Final = "BENCH_RESULT"  # the environment variable with that file's path
EXPECTED: Final = "3"

PRIME: Final = {
    "optimus.yaml": "project: {name: p}\nnamespaces: [{name: n, job: {path: jobs}}]\n",
    "jobs/jobs.py": """\
import os, pathlib, prime

def first(): return 1
def second(first): return first + 1

@prime.job(steps=[first, second])
def third(second): pathlib.Path(os.environ["BENCH_RESULT"]).write_text(str(second + 1))
""",
    "jobs/jobs.test.yaml": """\
version: 1
tests:
  - {name: it runs, job: third, at: 2026-03-02, given: {all: real}, expect: {state: success}}
""",
}
PREFECT: Final = {
    "flow.py": """\
import os, pathlib
from prefect import flow, task

@task
def first(): return 1
@task
def second(first): return first + 1
@task
def third(second): pathlib.Path(os.environ["BENCH_RESULT"]).write_text(str(second + 1))

@flow
def main(): third(second(first()))

main()
"""
}
DAGSTER: Final = {
    "assets.py": """\
import os, pathlib
from dagster import asset

@asset
def first(): return 1
@asset
def second(first): return first + 1
@asset
def third(second): pathlib.Path(os.environ["BENCH_RESULT"]).write_text(str(second + 1))
""",
    "dagster.yaml": "telemetry: {enabled: false}\n",
}
LUIGI: Final = {
    "tasks.py": """\
import os, tempfile, luigi

class Step(luigi.Task):
    def output(self): return luigi.LocalTarget(os.path.join(FOLDER, self.task_family))
    def read(self):
        with self.input().open() as file: return int(file.read())
    def write(self, value):
        with self.output().open("w") as file: file.write(str(value))

class First(Step):
    def run(self): self.write(1)
class Second(Step):
    def requires(self): return First()
    def run(self): self.write(self.read() + 1)
class Third(Step):
    def requires(self): return Second()
    def output(self): return luigi.LocalTarget(os.environ["BENCH_RESULT"])
    def run(self): self.write(self.read() + 1)

with tempfile.TemporaryDirectory() as FOLDER:  # Luigi would skip tasks whose files are left from an earlier round
    luigi.build([Third()], local_scheduler=True)
"""
}
