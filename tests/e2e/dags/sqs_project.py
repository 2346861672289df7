"""A project whose DAG watches a queue on a mock of SQS, with the real provider."""

from __future__ import annotations

import json
from collections.abc import Callable
from pathlib import Path

import boto3

from tests.e2e.agents import AgentProcess
from tests.e2e.dags.dag_project import NEWEST, DagProject
from tests.framework.s3 import S3


def new_queue(server: S3, name: str) -> tuple[str, Callable[[str], object]]:
    """Create a queue. Return its URL, and a function that sends a message."""
    keys = {key.lower(): server.environment[key] for key in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY")}
    client = boto3.client("sqs", server.environment["AWS_DEFAULT_REGION"], endpoint_url=server.endpoint, **keys)
    url = client.create_queue(QueueName=name)["QueueUrl"]
    return url, lambda body: client.send_message(QueueUrl=url, MessageBody=body)


def sqs_project(root: Path, agent: AgentProcess | None, server: S3, queue_url: str) -> DagProject:
    project = DagProject(root, agent, NEWEST, ["queued.py"])
    dag = project.root / "dags/queued.py"
    dag.write_text(dag.read_text().replace("@QUEUE@", queue_url))
    with (project.root / "requirements.txt").open("a") as requirements:
        requirements.write("apache-airflow-providers-amazon[aiobotocore]\n")
    settings = json.loads((file := project.root / "optimus.yaml").read_text())
    settings["namespaces"][0]["airflow"]["env"] |= server.environment
    file.write_text(json.dumps(settings))
    return project
