"""The examples that `--help` shows, by command."""

from __future__ import annotations

from typing import Final

EXAMPLES: Final = {
    "": (
        "prime init shop          # create a project, then cd shop",
        "prime dev                # run a cluster on this machine",
        "prime job apply          # deploy the project's jobs to the cluster",
        "prime secret set TOKEN   # store a password for them",
        "prime job run hello      # run a job",
        "prime run logs hello     # see the output of its latest run",
        "prime run explain hello  # see why it failed or is waiting",
    ),
    "init": ("prime init shop", "prime init shop --with python,sql,dbt", "prime init --ci gitlab"),
    "help": ("prime help", "prime help tutorial", "prime help docs/reference/job.md", "prime help job run"),
    "schema": ("prime schema", "prime schema test", "prime schema --save"),
    "cron import": (
        "prime cron import",
        "prime cron import --notify mail://ops@example.com --out ~/jobs",
        "prime cron import - --user deploy --home /home/deploy < saved.cron",
    ),
    "job run": (
        "prime job run load --follow",
        "prime job run load --day 2026-01-04 --wait",
        "prime job run load --config TABLE=test --param country=de",
        "prime job run load --upload sheet=a.csv # with a file",
        "prime job run load --downstream         # and all jobs that depend on it",
        "prime job run load --local              # without a cluster",
        "prime job run load.yaml                 # without applying it",
    ),
    "job apply": ("prime job apply", "prime job apply jobs/load", "prime job apply --prune --environment production"),
    "job rollback": ("prime job rollback", "prime job rollback 7 -p shop --yes"),
    "job state": ("prime job state load", """prime job state load --set '{"last": 0}' --reason "load all again\""""),
    "job code": ("prime job code", "prime job code load", "prime job code load --diff 1"),
    "job plan": ("prime job plan", "prime job plan --environment production -o markdown"),
    "job exec": (
        "prime job exec load --day 2026-01-04",
        "prime job exec load --from-run 9a1f --debug",
        "prime job exec load --environment staging --item de",
        "prime job exec load -- bash  # a shell instead of the task",
    ),
    "job install": ("prime job install /opt/prime-built --environment production",),
    "job validate": ("prime job validate", "prime job validate jobs/load/job.yaml"),
    "job compile": ("prime job compile load --day 2026-01-04", "prime job compile load --at 2026-01-05T02:00:00Z"),
    "job graph": ("prime job graph load --downstream", "prime job graph -o mermaid"),
    "job disable": ('prime job disable load --reason "the source is down"',),
    "partition add": ("prime partition add customers acme globex", "prime partition add customers hooli --from today"),
    "partition remove": ("prime partition remove customers globex --to 2026-03-31",),
    "plugin add": ("prime plugin add python", "prime plugin add sql --as warehouse"),
    "run list": (
        "prime run list load",
        "prime run list --day 2026-01-04",
        "prime run list --state failed --since 24h",
        "prime run list --last-failure -o name",
    ),
    "run show": ("prime run show load", "prime run show 9a1f -o json"),
    "run logs": (
        "prime run logs load",
        "prime run logs load -f",
        "prime run logs load --day 2026-01-04",
        "prime run logs 9a1f --instance sql --attempt 1",
    ),
    "run explain": ("prime run explain load", "prime run explain p-k72s"),
    "run download": ("prime run download 9a1f --dir reports", "prime run download load --instance check --attempt 1"),
    "run retry": ("prime run retry 9a1f", "prime run retry 9a1f --latest         # with the currently applied job"),
    "run clear": ("prime run clear 9a1f --task --downstream", "prime run clear --job load --from 2026-01-01 --dry-run"),
    "run mark": ('prime run mark 9a1f success --reason "imported the file by hand"',),
    "problems": (
        "prime problems",
        "prime problems --job report",
        "prime problems --from 2026-01-01 --to 2026-01-07",
        "prime problems --check -o json",
        "prime problems --strict",
    ),
    "days": ("prime days", "prime days --problems", "prime days orders --from 2026-01-01 --to 2026-01-31"),
    "problems dismiss": (
        'prime problems dismiss --problem 3f9a1c2e --reason "the source has no data for that day"',
        'prime problems dismiss load --to 2026-01-04 --reason "loaded by hand"',
        'prime problems dismiss load --stale --reason "the reload has changed no rows"',
    ),
    "backfill": (
        "prime backfill --from 2026-11-01 --to 2026-11-30 --wait",
        "prime backfill orders --day 2026-11-17 --again --downstream",
        "prime backfill list",
    ),
    "repair": (
        "prime repair --dry-run",
        "prime repair --all --yes --wait",
        "prime repair load --old-code --from 2026-03-01",
        "prime repair load --day 2026-01-04 --wait",
        "prime repair models --full-refresh --stale",
        "prime repair --stale --older --except mail --yes",
    ),
    "replay create": (
        "prime replay create load 2026-01-01 2026-01-31 --dry-run",
        "prime replay create load 2026-01-01 2026-01-31 --wait",
    ),
    "files list": ("prime files list", "prime files list --held collect"),
    "files get": ("prime files get prices.db --dir copy", "prime files get --held collect --dir held"),
    "files put": ("prime files put token.json", "prime files put token.json auth/token.json"),
    "files rm": ("prime files rm prices.db", "prime files rm --held collect"),
    "secret set": ("prime secret set PASSWORD", "prime secret set PASSWORD < password.txt"),
    "secret import": ("prime secret import", "prime secret import production.env --namespace sales"),
    "access apply": (
        "prime access apply access.yaml --dry-run",
        "prime access apply access.yaml --client-secret staff=secret.txt",
    ),
    "install": (
        "prime install --dry-run",
        "prime install --user deploy       # run jobs as an existing user",
        "prime install --address 10.0.0.1  # the first host of a cluster",
        "prime install --address 10.0.0.2 --join 10.0.0.1 < cluster.key",
    ),
    "context add": ("prime context add production 10.0.0.1:9100 --token-file token",),
    "test": ("prime test", "prime test jobs/load"),
}


def examples_of(command_path: str) -> tuple[str, ...]:
    """Return the examples of a command such as `prime job run`."""
    return EXAMPLES.get(" ".join(command_path.split()[1:]), ())
