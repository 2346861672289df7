"""The task `airflow`, and the reader of DAG files. Both use the Airflow of the project (docs/design/dags.md)."""

import sys
from pathlib import Path

if (_LIBRARY := Path(__file__).parents[2] / "lib").is_dir():  # an attempt has the package `prime` there
    sys.path.insert(0, str(_LIBRARY))
