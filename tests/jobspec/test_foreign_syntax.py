"""`${{` in a DAG. The corpus of the named checks covers other jobs."""

import json

from agent.jobspec.checks.foreign_syntax import kept_dollars
from agent.jobspec.files.job import parse_job
from agent.plugins import shipped
from prime._contract import DAG_ROLE


def test_a_dag_keeps_its_dollar_signs_as_in_airflow():
    step = {"task": "airflow", "config": {DAG_ROLE: "task load", "PRICE": "${{ .DSTART }}"}}
    job = parse_job(json.dumps({"version": 3, "name": "job", "owner": "me", "steps": {"load": step}}), "job.yaml").job
    assert list(kept_dollars(job, shipped(), {})) == []
