"""A job with the steps and assets of a translated Airflow DAG. Building it needs no Airflow."""

from __future__ import annotations

import json
from base64 import b64encode

from agent.project.airflow.jobs import as_asset, values_template
from prime._contract import DAG_INDEX, DAG_ROLE
from prime._dag_contract import DAG_FILE, VALUES_FILE

MAPPED_EVERY = 5
DESCRIPTION_BYTES = 400  # of one task in the DAG's description


def large_job(name, length):
    """Return the spec for a chain of steps, some of them mapped. No agent meets its constraint, so runs only wait."""
    steps = {}
    for number in range(length):
        previous = f"s{number - 1}"
        step = {"task": "airflow", "config": {DAG_ROLE: f"task s{number}"}, "after": [previous] if number else []}
        if number % MAPPED_EVERY == 1:
            step["for_each"] = {"values": f'{{{{ index .tasks "{previous}" "outputs" "indexes" }}}}'}
            step["config"][DAG_INDEX] = "{{ .item }}"
        steps[f"s{number}"] = step
    metadata = {"scheduler": {"constraints": {"site": "nowhere"}}}
    job = {"version": 3, "name": name, "owner": "bench", "metadata": metadata, "steps": steps}
    tasks = {step: {"operator": "x " * (DESCRIPTION_BYTES // 2)} for step in steps}
    assets = {DAG_FILE: as_asset({"dag_id": name, "tasks": tasks}), VALUES_FILE: values_template(())}
    encoded = {path: b64encode(data).decode() for path, data in assets.items()}
    return {"path": f"{name}/job.yaml", "yaml": json.dumps(job), "assets": encoded}
