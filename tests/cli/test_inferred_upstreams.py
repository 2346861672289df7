"""Projects whose jobs are connected by the tables that their queries read and write."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from tests.cli.terminal import prime

pytestmark = pytest.mark.system


PROJECT = "project: {name: shop}\nnamespaces: [{name: n, job: {path: jobs}}]\n"
PLUGIN = """
version: 1
name: bq2bq
executor: process
command: "true"
destination_urn_template: "bigquery://shop:d.<TABLE>"
asset_parsers: {bq: [{filepath: ./query.sql}]}
plugin_versions: {default: {image: i}}
"""


def project(root: Path, **queries: str) -> Path:
    """A folder with a job for each query, which writes the table of the job's name."""
    files = {"optimus.yaml": PROJECT, "plugins/bq2bq.yaml": PLUGIN}
    for name, query in queries.items():
        schedule = 'schedule: {start_date: "2026-01-01", interval: "@daily"}'
        task = f"task: {{name: bq2bq, window: {{size: 24h}}, config: {{TABLE: {name}}}}}"
        files |= {
            f"jobs/{name}/job.yaml": f"version: 2\nname: {name}\nowner: o\n{schedule}\n{task}\n",
            f"jobs/{name}/assets/query.sql": query,
        }
    for path, text in files.items():
        (root / path).parent.mkdir(parents=True, exist_ok=True)
        (root / path).write_text(text)
    return root


def test_a_circle_of_queries_is_a_warning_with_the_tables(tmp_path: Path) -> None:
    read = {"raw": "select 1 from shop.d.clean", "clean": "select 1 from shop.d.raw", "bad": "select ("}
    folder = project(tmp_path, **read)
    done = prime("job", "validate", "-o", "json", folder=folder)
    assert done.code == 0
    problems = {one["file"]: one["message"] for one in done.json()["warnings"]}
    assert problems.keys() == {"jobs/raw/job.yaml", "jobs/bad/assets/query.sql"}
    for name in ("clean", "raw", "bigquery://shop:d.clean", "bigquery://shop:d.raw"):
        assert name in problems["jobs/raw/job.yaml"]
    assert prime("job", "validate", "jobs/raw", "-o", "json", folder=folder).json()["warnings"] == []


def test_commands_without_an_agent_know_all_values_and_wildcards(tmp_path: Path) -> None:
    folder = project(tmp_path, sums="select 1 from shop.d.{{ .item }}", t_de="", t_fr="select 1 from `shop.d.su*`")
    job = folder / "jobs/sums/job.yaml"
    job.write_text(job.read_text().replace("name: bq2bq,", "name: bq2bq, for_each: {values: [t_de, t_fr]},"))
    sources = ["bigquery://shop:d.t_de", "bigquery://shop:d.t_fr"]
    at = "2026-03-02T00:00:00Z"
    assert prime("job", "compile", "sums", "--at", at, "-o", "json", folder=folder).json()["sources"] == sources
    (circle,) = prime("job", "validate", "-o", "json", folder=folder).json()["warnings"]
    assert circle["file"] == "jobs/t_fr/job.yaml"
    expect = {"sources": sources, "awaits": {"t_de": [at], "t_fr": [at]}}
    tests = {"version": 1, "at": at, "tests": [{"name": "reads both", "expect": expect}]}
    (folder / "jobs/sums/job.test.yaml").write_text(json.dumps(tests))
    assert [test["state"] for test in prime("test", "-o", "json", folder=folder).json()["tests"]] == ["passed"]
