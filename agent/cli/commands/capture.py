"""`prime capture`: the script that reads a running Airflow."""

from __future__ import annotations

import sys
from importlib import resources

import click

from agent.cli.lazy import Command
from agent.cli.project.captures import capture_command
from agent.cli.terminal import formatting


@click.command(cls=Command)
def capture() -> None:
    """Print the script that captures a running Airflow: its packages, settings, secrets, DAGs and assets.

    Pipe this read-only script into Python on your Airflow scheduler. The output contains passwords, so save it in a
    private file outside your repository. Pass that file to `init`, `secret import`, `job plan` or `run import`.

    \b
    umask 077
    prime capture | docker compose exec -T airflow-scheduler python - > ../airflow.capture
    prime capture | kubectl exec -i deploy/airflow-scheduler -- python - > ../airflow.capture
    """
    click.echo(resources.files("agent.project.airflow.capture").joinpath("script.py").read_bytes(), nl=False)
    if sys.stdout.isatty():
        formatting.note(f"note: pipe this script into the Python of your Airflow: `{capture_command()}`")
