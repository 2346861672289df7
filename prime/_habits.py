"""What users of Airflow, Dagster and Prefect write out of habit, and prime's equivalent. Errors add it as a hint."""

from __future__ import annotations

from typing import Final

_HABITS: Final = {
    "attribute": {
        "DAG dag flow asset schedule pipeline": "use @prime.job",
        "task op": "use @prime.job for a job, or @prime.step for one of its steps",
        "Variable secret": "annotate an argument as prime.Secret, or pass a variable in `args`",
        "get_current_context": "add an argument named `run` to get the run's ID, day and window",
        "get_run_logger": "use print or logging.getLogger(__name__)",
    },
    "argument": {
        "context ctx kwargs dag_run run_id": "name the argument `run` to get the run's ID, day and window",
        "ds execution_date logical_date partition_key": "name the argument `run`, and use run.day",
        "data_interval_start data_interval_end": "name the argument `run`, and use run.start and run.end",
        "event": "only the triggers `files`, `watch` and `webhook` pass an event; add one, or remove the argument",
        "ti task_instance": "return a value instead of an XCom, and name its job in `after` or `needs`",
    },
    "keyword": {
        "interval schedule_interval cron_schedule": 'write a cron expression, such as cron="0 2 * * *"',
        "start_date": 'write start="YYYY-MM-DD"',
        "end_date": 'write schedule={"end_date": "YYYY-MM-DD"}',
        "catchup": 'remove it to skip past ticks, or write behavior={"catch_up": True} to run them',
        "dag_id task_id": 'write name="..."',
        "deps depends_on upstream wait_for ins": "write after=JOB, or needs=[JOB, ...]",
        "default_args retry_policy": "pass keywords such as retries and retry_delay directly",
        "retry_delay_seconds": "write retry_delay=SECONDS",
        "execution_timeout timeout_seconds": 'write timeout="30m"',
        "tags": 'write labels={"team": "data"}',
        "partitions_def": 'write cron and window="1d" for days, or partitions=[...] for keys',
        "config op_kwargs": 'pass args={"schema": "{{ .proj.schema }}"}, or env={...} for environment variables',
        "cwd working_dir working_directory": 'write workdir="shared" to start all steps in one folder',
        "env_vars environment": 'write env={"NAME": "value"}',
    },
    "template": {
        "ds ds_nodash partition_key": "use {{ .START_DATE }} for the first day of the window",
        "next_ds tomorrow_ds": "use {{ .END_DATE }} for the day after the window",
        "data_interval_start execution_date logical_date ts": "use {{ .DSTART }} for the start of the window",
        "data_interval_end": "use {{ .DEND }} for the end of the window",
        "var conn secret secrets env_var": "use {{ .proj.NAME }} for a variable, or {{ .secret.NAME }} for a secret",
        "ref source": "write the table's name, or run the model with the `dbt` task",
        "params dag_run": "use {{ .params.NAME }}, with a leading dot",
        "ti task_instance": "use {{ .tasks.NAME.outputs.KEY }} for an earlier step's output",
    },
    "option": {
        "--start-date --from-date --start": "--from",
        "--end-date --to-date --end": "--to",
        "--exec-date --logical-date --date": "--day",
        "--conf --params": "--param NAME=VALUE",
        "--json --format": "--output json",
        "--reset-dagruns --reprocess-behavior --force": "--again",
    },
    "command": {
        "auth": "login, context add",
        "backfill": "backfill",
        "dags flow flows deployment jobs": "job",
        "dashboard ui webserver": "open",
        "deploy": "job apply",
        "describe": "job show, run show",
        "get": "job list, run list, secret list, cluster status",
        "history runs tasks flow-run": "run list",
        "materialize": "job run, backfill",
        "pause": "job disable",
        "rerun": "repair, backfill --again",
        "scheduler standalone server": "dev, agent start",
        "stop": "run cancel, job disable",
        "top": "cluster status",
        "trigger": "job run",
        "unpause": "job enable",
    },
}


def equivalent(kind: str, word: str) -> str:
    """Return what prime has in place of another tool's word, or "". Several commands are separated by commas."""
    return next((own for words, own in _HABITS[kind].items() if word in words.split()), "")
