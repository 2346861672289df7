"""What users of other schedulers write out of habit, and prime's equivalent. Errors add it as a hint."""

from __future__ import annotations

from typing import Final

CONTAINER_HINT: Final = (
    'to use an image, replace `run` with a `task` of {"name": "container", "config": {"IMAGE": ..., "COMMAND": ...}}'
)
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
        "image": CONTAINER_HINT,
    },
    "project key": {  # at the top of a prime.yaml
        "on schedule schedules cron timezone": 'schedule each job separately, such as `cron: "30 2 * * *"`',
        "name": "name the project with `project: NAME`",
        "services deployments flows tasks dags workflows": "list the jobs by name under `jobs`",
        "steps run command": "put it inside a job, under `jobs`",
        "env environment defaults secrets notify retries owner allow": "set it on a job, or for all in a this.yaml",
        "variables vars params config": "write `project: {name: NAME, variables: {...}}`",
        "environments": "define environments in environments.yaml, beside this file",
    },
    "job key": {  # in YAML
        "on interval schedule_interval schedules rrule": 'write `cron: "30 2 * * *"`, or use `trigger` for events',
        "start_date anchor_date": "write `start: YYYY-MM-DD`",
        "end_date": "move it to schedule.end_date",
        "catchup": "remove it to skip past runs, or write `behavior: {catch_up: true}` to run them",
        "depends depends_on deps upstream wait_for": "write `after: JOB`, or `needs: [JOB]` beside its own `cron`",
        "if when": "only steps and hooks can be conditional; set `when` on a step",
        "args store typed_params": "it only applies to @prime.job functions; pass values in `env` or `params`",
        "parameters arguments": "declare them under `params`",
        "tags": "write `labels: {team: data}`",
        "concurrency concurrency_limit maxActiveRuns": "write `behavior: {max_active_runs: 1}`",
        "runs-on work_pool": "remove it to use any agent, or choose agents with metadata.scheduler.constraints",
        "strategy matrix parallel": "write `for_each: [a, b]`, and read each value as {{ .item }}",
        "handlerOn handler_on": "write `notify: [CHANNEL]` for alerts, or list commands under `hooks`",
        "mailOn mail_on": 'write `notify: ["mail://data@example.com"]`',
        "continue-on-error continueOn continue_on": "set `allow_failure: true` on a step",
        "build": "prime does not build images; push one, and use it in a `container` task",
        "config": "move it to task.config, or use `env` for environment variables",
    },
    "step key": {
        "name id": "a step's name is its key under `steps`; to choose a plugin, set `task`",
        "needs depends depends_on": "write `after: STEP`",
        "if precondition preconditions": 'write a template as `when`, such as "{{ .params.full }}"',
        "continue-on-error continueOn continue_on": "write `allow_failure: true`",
    },
    "task key": {  # of a job or a step
        "image container": CONTAINER_HINT,
        "command commands cmd script exec": "write `run: COMMAND`",
        "entrypoint": "write `run: COMMAND`, or make the function a job with @prime.job in jobs/jobs.py",
        "uses with": "prime has no actions; write `run: COMMAND`, and list the scripts that it needs in `files`",
        "shell": "`run` uses bash; for another interpreter, begin the script with a line such as #!/bin/zsh",
        "environment env_vars variables": "write `env: {NAME: value}`",
        "env_file dotenv": "set variables in `env`, and pass secrets by name in `secrets`",
        "working-directory working_dir workingDir dir cwd": "list the folder in `files`, and begin `run` with `cd`",
        "timeout-minutes timeout_seconds timeoutSec timeout_sec": "write `timeout: 30m`",
        "restart retryPolicy retry_policy retry_delay_seconds": "write `retries: 3` and `retry_delay: 30s`",
        "output outputs": "write JSON to $JOB_DIR/out/outputs.json; later steps read {{ .tasks.STEP.outputs.KEY }}",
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


def habits(*kinds: str) -> dict[str, str]:
    """Return the equivalent of each word of some kinds. Later kinds take precedence."""
    return {word: own for kind in kinds for words, own in _HABITS[kind].items() for word in words.split()}
