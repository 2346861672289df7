"""The list of commands in the `--help` of each group: the everyday ones first, each with one short line."""

from __future__ import annotations

from typing import Final

SUMMARIES: Final[dict[str, dict[str, str]]] = {
    "job": {
        "apply": "Deploy the project's jobs to the cluster",
        "plan": "Preview a deployment",
        "deployments": "List who deployed which commit",
        "rollback": "Undo a deployment",
        "run": "Run a job on demand, alone or in a pipeline",
        "validate": "Check the project's files, without a cluster",
        "list": "List the applied jobs",
        "show": "Show an applied job and its schedule",
        "code": "Show which code version wrote each day",
        "exec": "Run a job's task in this terminal, for debugging",
        "graph": "Show the dependencies between jobs",
        "next": "Show when a job is due next",
        "ticks": "Show which past days of a job are loaded",
        "compile": "Show a job's variables and files for one day",
        "disable": "Disable job schedules",
        "enable": "Enable job schedules",
        "state": "Show or change a job's persistent state",
        "rename": "Rename a job, keeping its history",
        "delete": "Delete a job",
        "install": "Install task packages during an image build",
    },
    "run": {
        "list": "List runs, newest first",
        "logs": "Show a run's logs",
        "explain": "Explain why a run failed or is waiting",
        "show": "Show a run with its attempts and values",
        "wait": "Wait for a run or pipeline to finish",
        "artifacts": "List the files that a run has kept",
        "download": "Download a run's artifacts",
        "retry": "Retry the failed parts of a run",
        "cancel": "Stop a run or a pipeline",
        "approve": "Approve a pending request",
        "reject": "Reject a pending request",
        "diff": "Compare two runs",
        "assets": "Show a run's rendered config and files",
        "outputs": "Show the outputs of a run's tasks",
        "mark": "Set a run's result manually",
        "clear": "Rerun parts of a run, whatever their result",
        "note": "Add a note to a run",
        "import": "Import run results from another scheduler",
    },
    "problems": {"dismiss": "Accept days, gaps or events that need no repair"},
    "backfill": {
        "list": "List backfills and repairs, newest first",
        "show": "Show the progress of a backfill or repair",
        "wait": "Wait for a backfill or repair to finish",
        "cancel": "Stop a backfill or repair, with its runs",
        "resume": "Start the remaining runs of a backfill or repair",
    },
    "table": {
        "list": "List tables and how complete they are",
        "show": "Show a table with its columns, lineage and last days",
    },
    "schedule": {"list": "List schedules with their last and next run"},
    "approval": {"list": "List pending approval requests, oldest first"},
    "event": {
        "list": "List undelivered notifications and their errors",
        "retry": "Retry undelivered notifications now",
    },
    "files": {
        "list": "List the kept files",
        "get": "Download kept files",
        "put": "Upload a file or folder to keep",
        "rm": "Delete kept files, or release a held job",
    },
    "secret": {
        "set": "Set a secret",
        "list": "List secret names",
        "import": "Import secrets from a .env file or Airflow",
        "delete": "Delete a secret",
    },
    "project": {
        "list": "List projects",
        "show": "Show the variables and namespaces of a project",
        "apply": "Apply the project file without the jobs",
    },
    "plugin": {
        "list": "List the plugins that the project's jobs can use",
        "add": "Copy a built-in plugin into plugins/ to customize it",
        "apply": "Apply the project's own plugins",
    },
    "partition": {
        "add": "Add keys to a set",
        "remove": "Stop running keys after their last day",
        "list": "List sets, or the keys in one set",
    },
    "pool": {
        "list": "List pools and their usage",
        "set": "Resize a pool immediately",
        "reset": "Reset a pool to the size in the project file",
    },
    "replay": {
        "create": "Rerun a job for past ticks, whatever their state",
        "list": "List replays, backfills and repairs, newest first",
        "show": "Show the progress of a replay",
        "wait": "Wait for a replay to finish",
        "cancel": "Stop a replay, with its runs",
        "resume": "Start the remaining runs of a replay",
    },
    "context": {
        "add": "Add a cluster",
        "use": "Switch to a context",
        "list": "List all contexts",
        "remove": "Remove a context and its token",
    },
    "token": {
        "new": "Create a token",
        "list": "List all tokens by name",
        "delete": "Delete a token",
        "bootstrap": "Create the file for --bootstrap-token",
    },
    "session": {
        "list": "List the sessions with their grants",
        "delete": "Revoke one session, or all of a user's sessions",
    },
    "access": {
        "show": "Show your permissions and namespace policies",
        "apply": "Replace the cluster's access file",
        "export": "Print the applied access file",
        "delete": "Remove the access file",
    },
    "audit": {"list": "List the newest changes, and who made them"},
    "agent": {
        "start": "Start an agent, and run it until it is stopped",
        "ready": "Check whether this host's agent accepts work",
    },
    "cluster": {
        "status": "Show the agents and the leader",
        "snapshot": "Save, inspect and restore backups",
        "drain": "Stop giving new work to an agent",
        "leave": "Drain an agent and remove it permanently",
        "limits": "Show or change cluster limits",
        "leases": "Show or set how long agents work without a leader",
        "key": "Manage the cluster key file",
        "report": "Write a support report",
        "transfer": "Make an agent the leader",
        "declare-lost": "Reassign an unresponsive agent's work now",
        "clock": "Show the cluster's time, or accept its hosts' clocks",
        "move-keep": "Use another agent's folder for `airflow.keep`",
        "recover": "Recover after permanently losing quorum",
        "resume": "Resume a cluster restored with --paused",
        "init": "Bootstrap a cluster manually",
    },
    "cluster key": {
        "new": "Create a key file for a new cluster",
        "list": "List the key fingerprints in a file",
        "rotate": "Take the next step of a key rotation",
    },
    "cluster snapshot": {
        "save": "Save the whole cluster",
        "inspect": "Verify a snapshot and show its contents",
        "restore": "Create an agent's data directory from a snapshot",
    },
    "config": {
        "check": "Check the settings, this host, and configured services",
        "show": "Show each setting and its source",
        "sample": "Print a settings file with every setting",
    },
    "cron": {
        "import": "Convert a crontab to a project",
    },
    "wal": {
        "inspect": "Show the identity, segments and snapshots of a log",
        "verify": "Check every record, snapshot and vote of a log",
    },
}


def summaries_of(command_path: str) -> dict[str, str]:
    """Return the line of each command of a group, such as `prime cluster key`. The path can name arguments."""
    _program, *words = command_path.split()
    names = [word for word in words if word.islower()]
    return SUMMARIES[" ".join(names)]
