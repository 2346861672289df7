"""`prime run retry JOB --events`: retry all of a job's failed events, oldest first."""

from __future__ import annotations

import uuid

from agent.cli import api
from agent.cli.common import count, project_name
from agent.cli.terminal import formatting
from agent.client.errors import Refused

READ_S = 60.0  # listing thousands of failed events can take a while
_HANDLED = frozenset({"run_not_final", "run_replaced", "nothing_to_retry", "older_file"})  # they need no retry


def retry_events(client: api.Client, job: str, body: api.RetryBody) -> None:
    """Retry each failed event with this request. A refusal stops it, so that no event overtakes an earlier one."""
    project, _slash, name = job.rpartition("/")
    project = project_name(project or None)
    # `problems` lists only the newest failed events, but a dry run of their dismissal lists them all.
    selection: api.DismissBody = {"project": project, "jobs": [name], "events": True, "dry_run": True, "reason": ""}
    failed = client.post(("problems", "dismiss"), selection, read_s=READ_S)["runs"]
    runs = []
    for run_id in reversed(failed):
        try:
            runs.append(client.post(("runs", run_id, "retry"), body, key=str(uuid.uuid4()))["run"]["id"])
        except Refused as error:
            if error.code not in _HANDLED:
                formatting.note(f"retried {len(runs)} of {count(len(failed), 'failed event')}; stopped at run {run_id}")
                raise
            formatting.note(f"skipped: {error.detail}")
    text = f"retrying {count(len(runs), 'failed event')} of {name}" if failed else f"{name} has no failed events"
    formatting.output({"runs": runs}, text)
