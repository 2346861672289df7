"""Jobs from keyword arguments, and a way to run their instances as the process executor does."""

from __future__ import annotations

import json
import os
import subprocess
from dataclasses import replace

from agent.jobspec.bundle import Bundle, used_plugins
from agent.jobspec.files.job import parse_job
from agent.jobspec.render.compile import compile_instance, with_secrets_apart
from agent.jobspec.render.launch import attempt_environment, launch
from agent.jobspec.template_lookups import Masked
from agent.plugins import shipped
from agent.worker.start.attempt_folder import AttemptFolder
from prime._contract import DAG_ROLE
from tests.jobspec.specs import AT

SECRET = "s3cr3t"
DAG_STEPS = {"load": {"task": "airflow", "config": {DAG_ROLE: "task load"}}}


def shell(script, **keys):
    return {"name": "shell", "config": {"SCRIPT": script}, **keys}


def parsed(**keys):
    job = {"version": 3, "name": "job", "owner": "me", "task": shell("true"), **keys}
    return parse_job(json.dumps({key: value for key, value in job.items() if value is not None}), "job.yaml")


def bundle(*, given=None, assets=(), plugins=None, **keys):
    """given: the params of the run."""
    read = parsed(**keys)
    assert read.job is not None, read.problems
    used = used_plugins(read.job, {**shipped(), **(plugins or {})})
    made = Bundle(job=read.job, project="shop", namespace="main", plugins=used, assets=dict.fromkeys(assets, ""))
    return replace(made, params=given or {})


def compiled(of, name=None, assets=None):
    name = name or of.job.task.name
    texts = {path: text.encode() for path, text in (assets or {}).items()}
    real, masked = (
        compile_instance(of, name, scheduled_at=AT, started_at=AT, secrets=secrets, assets=texts)
        for secrets in ({"KEY": SECRET}, Masked())
    )
    return with_secrets_apart(real, masked)


def environment(of, name=None):
    made = compiled(of, name)
    return attempt_environment(of, made.instance, AT, made.instance, {**made.environment, **made.secrets})


def run(folder, of, name=None, assets=None, **variables):
    """Run an instance with `folder` as its $JOB_DIR."""
    made = compiled(of, name, assets)
    config = {**made.environment, **made.secrets}
    start = launch(of, made.instance, config, "process", made.secrets)
    assert SECRET not in str(start)
    AttemptFolder(folder).fill(made, is_local=True)
    own = attempt_environment(of, made.instance, AT, made.instance, config)
    variables = {"PATH": os.environ["PATH"], "JOB_DIR": str(folder), **own, **variables}
    return subprocess.run(start.argv, env=variables, cwd=folder, capture_output=True, text=True, check=False)
