"""The file of a new project that assistants read before they write jobs."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Final

FILE: Final = "AGENTS.md"
TEXT: Final = """\
# Jobs in this project

prime runs these jobs. A job is an entry under `jobs` in `prime.yaml`, a function in a `jobs/NAME_jobs.py` file, or a
folder below `jobs/` with a `job.yaml`. To schedule a script, set `cron`, `run`, `files` and `requirements`.

**Never run `pip install prime`.** PyPI's `prime` is an unrelated project, and `prime-engine` and `prime-client` are not
published there. Do not list them as dependencies, because tasks get `import prime` from the agent. If the `prime`
command is missing, install it from `PRIME_PACKAGE` in the CI file, or ask.

## Two rules for code

1. **Read the window, never the clock.** Use `run.day`, or `run.start` and `run.end` (exclusive).
   In templates, use `{{ .START_DATE }}` and `{{ .END_DATE }}`. A run can load any past day.
2. **Make tasks idempotent.** A day can run twice, so delete its rows before inserting, or overwrite its file.
   Never just append.

## Python jobs

```python
# jobs/example_jobs.py
import prime


@prime.job(cron="0 2 * * *", start="2026-01-01", window="1d", retries=3, lookback="3d", compare_data=True)
def orders(run):
    print("fetching", run.start, "to", run.end)
    return [350, 420]


@prime.job(after=orders, on_stale="run")
def revenue(run, orders):  # receives the return value of `orders` for the same day
    print(run.day, sum(orders))
```

Keep all work inside the functions, because prime imports the file to find the jobs. Declare packages at the top of the
file, in a `# /// script` block (PEP 723). An `api_key: prime.Secret` argument receives the `API_KEY` secret. Never
put passwords in files.

## SQL jobs

```yaml
# jobs/totals/job.yaml
version: 3
name: totals
owner: data@example.com
schedule: {after: orders}         # or {start_date: "2026-01-01", interval: 0 3 * * *}
behavior: {needs_ticks: all, on_stale: run}
task:
  name: sql                       # or shell, python, dbt, container
  window: {size: 1d}              # add the upstream job's `location`, unless it is UTC
  config:
    URL: "{{ .secret.WAREHOUSE }}"  # such as postgresql://USER:PASSWORD@HOST/NAME or sqlite:////data/shop.db
    TABLE: totals
```

```sql
-- jobs/totals/assets/query.sql
DELETE FROM totals WHERE day >= '{{ .START_DATE }}' AND day < '{{ .END_DATE }}';
INSERT INTO totals SELECT day, sum(cents) FROM orders
WHERE day >= '{{ .START_DATE }}' AND day < '{{ .END_DATE }}' GROUP BY day;
```

## Common keys

| in Python | in `job.yaml` | meaning |
|---|---|---|
| `cron`, `start` | `schedule.interval`, `schedule.start_date` | when it runs, and its first day of data |
| `timezone` | `schedule.location` and `task.window.location` | the time zone. Default: UTC |
| `window="1d"` | `task.window.size` | the period before the run: `1h`, `1d`, `1w` (Monday to Sunday), `1M` |
| `window="incremental"` | `task.window.preset` | the time since the previous run. Use it for `MON-FRI` |
| `after=job` | `schedule.after` | run after each success of that job, for the same day |
| `needs=[job]` | `dependencies: [{job: NAME}]` | wait for that job's days in this job's own window |
| `retries` | `behavior.retry.count` | how many times to retry |
| `lookback="3d"` | `behavior.lookback` | reload the last three days each night, for late-arriving rows |
| `batch_size=30` | `behavior.batch_size` | backfill 30 days per execution. Use both window bounds, not `run.day` |
| `compare_data=True` | `behavior.compare_data` | skip downstream reruns if the value and tables are unchanged |
| `on_stale` | `behavior.on_stale` | if an input changes: `wait` for a repair, `run` again, or `ignore` (emails) |
| `behavior={...}` | `behavior.needs_ticks` | `all`: each run loads its window. `latest`: it replaces all data |

A weekly job with `needs=[orders]` receives a list of seven daily values in an `orders: prime.Ticks` argument.
Refer to YAML jobs and jobs in other files by name, as in `needs=["totals"]`.
With `compare_data`, a function that writes a table must declare it in `writes=["raw.orders"]` and call
`prime.wrote("raw.orders", rows)`. `prime schema` prints all keys.

## Check a job

These commands need no cluster. **`job exec` really runs the task**, so it writes to the job's real destinations.
It cannot read cluster secrets, so give `sql` jobs `--config URL=...`. `prime test` runs only `*.test.yaml` files;
see `prime schema test` for their keys.

```console
$ prime job validate
$ prime job next orders --count 2
$ prime job compile orders --day 2026-03-01
$ prime job exec orders --day 2026-03-01
$ prime test
```

With a cluster, such as `prime dev` on this machine:

| to | command |
|---|---|
| preview a deployment | `prime job plan` |
| deploy the jobs | `prime job apply` |
| store a secret, read from standard input | `prime secret set NAME` |
| load past days that are not loaded yet | `prime backfill --from DAY --to DAY --yes --wait` |
| reload a day and its downstream jobs | `prime backfill JOB --day DAY --again --downstream --yes --wait` |
| see why a run failed | `prime run logs JOB --day DAY` |
| list problems, and exit with 1 if there are any | `prime problems --strict` |
| fix those problems | `prime repair --all --yes --wait` |
| rerun days written by older code | `prime repair JOB --old-code --yes --wait` |

Ask before you apply to a shared cluster, or run or repair anything there.
"""


def assistant_files(folder: Path) -> dict[str, str]:
    """Return the file for assistants, unless the folder has its own."""
    if os.path.lexists(folder / FILE):
        return {}
    return {FILE: TEXT}
