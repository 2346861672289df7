version: 1
name: dbt
description: Runs dbt in the folder that the config DIR names; a retry runs only the nodes that are left
executor: process
image_config: IMAGE
programs:
  - programs/__init__.py
  - programs/environment.py
  - programs/packages.py
  - programs/uv_settings.py
  - programs/file_locks.py
  - programs/reporting.py
  - programs/dbt/__init__.py
  - programs/dbt/arguments.py
  - programs/dbt/batches.py
  - programs/dbt/command_line.py
  - programs/dbt/events.py
  - programs/dbt/incremental.py
  - programs/dbt/kept_parse.py
  - programs/dbt/models.py
  - programs/dbt/node_graph.py
  - programs/dbt/outcome.py
  - programs/dbt/packages.py
  - programs/dbt/passes.py
  - programs/dbt/project_copy.py
  - programs/dbt/refresh_flag.py
  - programs/dbt/report.py
  - programs/dbt/results.py
  - programs/dbt/second_runner.py
  - programs/dbt/start.py
  - programs/dbt/task.py
  - programs/dbt/warehouse.py
  - lib/prime/__init__.py
  - lib/prime/_basics.py
  - lib/prime/_contract.py
  - lib/prime/_dbt_contract.py
plugin_versions:
  default:
    image: ghcr.io/astral-sh/uv
    tag: 0.13-python3.13-trixie-slim
    entrypoint: cd "$JOB_DIR/in/.prime-plugin" && exec "${PRIME_PYTHON:-python3}" -E -S -B -m programs.dbt.start
default_config:
  ARGS: build
