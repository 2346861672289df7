version: 1
name: airflow
description: Runs one task of an Airflow DAG. prime writes the jobs that use it, from the key `airflow` of a namespace
executor: process
image_config: IMAGE
programs:
  - programs/__init__.py
  - programs/environment.py
  - programs/fork_server.py
  - programs/packages.py
  - programs/uv_settings.py
  - programs/reporting.py
  - programs/airflow/__init__.py
  - programs/airflow/assets.py
  - programs/airflow/attempt.py
  - programs/airflow/changes.py
  - programs/airflow/child.py
  - programs/airflow/database/__init__.py
  - programs/airflow/database/given_rows.py
  - programs/airflow/database/listing.py
  - programs/airflow/database/queries.py
  - programs/airflow/deadlines.py
  - programs/airflow/deferral.py
  - programs/airflow/home.py
  - programs/airflow/human_input.py
  - programs/airflow/importing.py
  - programs/airflow/kept.py
  - programs/airflow/loops.py
  - programs/airflow/mount_namespace.py
  - programs/airflow/mount_tree.py
  - programs/airflow/mounts.py
  - programs/airflow/names.py
  - programs/airflow/reader.py
  - programs/airflow/record.py
  - programs/airflow/responses.py
  - programs/airflow/rules.py
  - programs/airflow/runs.py
  - programs/airflow/secret_files.py
  - programs/airflow/shared_home.py
  - programs/airflow/stand_in.py
  - programs/airflow/start.py
  - programs/airflow/task_process.py
  - programs/airflow/timetables.py
  - programs/airflow/variables.py
  - programs/airflow/version2.py
  - programs/airflow/version3.py
  - programs/airflow/virtualenvs.py
  - programs/airflow/warm.py
  - lib/prime/__init__.py
  - lib/prime/_basics.py
  - lib/prime/_batch_run.py
  - lib/prime/_client.py
  - lib/prime/_contract.py
  - lib/prime/_dag_contract.py
  - lib/prime/_dag_runs.py
  - lib/prime/_data_report.py
  - lib/prime/_encoding.py
  - lib/prime/_files.py
  - lib/prime/_left_files.py
  - lib/prime/_logs.py
  - lib/prime/_packed.py
  - lib/prime/_state.py
  - lib/prime/_stop.py
  - lib/prime/_tables.py
  - lib/prime/_task.py
  - lib/prime/_transfer.py
  - lib/prime/_values.py
  - lib/prime/_wrote.py
plugin_versions:
  default:
    image: ghcr.io/astral-sh/uv
    tag: 0.13-python3.12-trixie-slim
    entrypoint: cd "$JOB_DIR/in/.prime-plugin" && exec "${PRIME_PYTHON:-python3}" -E -S -B -m programs.airflow.start
default_config:
  PRIME_PARAMS: "{{ toJson .params }}"
