"""A small project folder with tests."""

from __future__ import annotations

import subprocess
from pathlib import Path

PROJECT = """
project:
  name: shop
  config: {executor: process}
  variables: {dataset: raw}
namespaces:
  - name: sales
    job: {path: jobs}
    variables: {dataset: sales}
"""
LOAD = """
name: load
plugintype: task
executor: process
command: cat "$JOB_DIR/in/query.sql"; echo '{"rows":3}' > "$JOB_DIR/out/outputs.json"
destination_urn_template: "toy://{{ .TABLE }}"
"""
ORDERS = """
version: 3
name: orders
owner: me
schedule: {start_date: "2026-01-01", interval: 0 2 * * *}
task:
  name: load
  config: {TABLE: "{{ .GLOBAL__dataset }}.orders", PASSWORD: "{{ .secret.PASSWORD }}"}
  window: {size: 1d}
params:
  day: {default: "{{ .DSTART }}"}
hooks:
  - {name: shell, hooktype: post, config: {SCRIPT: "echo {{ .tasks.load.outputs.rows }} rows"}}
"""
REPORT = """
version: 3
name: report
owner: me
schedule: {start_date: "2026-01-01", interval: 0 3 * * *}
task: {name: shell, config: {SCRIPT: echo}, window: {size: 1d}}
dependencies:
  - job: orders
  - http: {name: rates, url: "http://127.0.0.1:1/"}
"""


def make_project(root: Path, tests: str = "") -> Path:
    """Write the project. tests: those of the job `orders`."""
    files = {
        "optimus.yaml": PROJECT,
        "plugins/load.yaml": LOAD,
        "jobs/orders/job.yaml": ORDERS,
        "jobs/orders/assets/query.sql": "select * from {{ .JOB_DESTINATION }} where day = '{{ .DSTART | Date }}'\n",
        "jobs/report/job.yaml": REPORT,
    }
    if tests:
        files["jobs/orders/job.test.yaml"] = "version: 1\nat: 2026-03-02T02:00:00Z\ntests:\n" + tests
    for path, text in files.items():
        (root / path).parent.mkdir(parents=True, exist_ok=True)
        (root / path).write_text(text)
    return root


def with_items(root: Path, values: str = "[de, fr]") -> None:
    """Give the task of `orders` an item for each value, and let its hook read their results."""
    job = root / "jobs/orders/job.yaml"
    text = job.read_text().replace("  window:", f"  for_each: {{values: {values}}}\n  window:")
    results = "range .tasks.load.results }}{{ .item }}={{ .outputs.rows }} {{ end"
    job.write_text(
        text.replace(".orders", ".{{ .item }}").replace(".tasks.load.outputs.rows }} rows", f"{results} }}}}rows")
    )


def commit(root: Path) -> None:
    """Put the project under git, and commit everything."""
    identity = ("-c", "user.name=me", "-c", "user.email=me@example.com")
    for words in (("init", "-q", "-b", "main"), ("add", "."), (*identity, "commit", "-qm", "first")):
        subprocess.run(["git", *words], cwd=root, check=True)
