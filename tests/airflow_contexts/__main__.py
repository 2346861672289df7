"""Starts a run in every way on Airflow and on prime, and compares each field that its tasks and callbacks see.

It installs Airflow first, and then runs everything in a network namespace that has only loopback.
It exits with 1 if a field differs that `differences.py` does not list.
"""

from __future__ import annotations

import argparse
import sys

from tests.airflow_contexts import differences, runs
from tests.e2e.dags import systems
from tests.e2e.dags.dag_project import NEWEST


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--version", default=NEWEST, help="of Airflow")
    version = parser.parse_args().version
    systems.restart_isolated(version)
    with systems.scratch_project(version) as project:
        runs.add_dags(project)
        airflow, prime = runs.in_airflow(project), runs.on_prime(project)
    found = list(differences.between(airflow, prime))
    unlisted = [one for one in found if not differences.is_listed(one)]
    for one in unlisted:
        print(f"{one.context}: {one.field} is {one.airflow!r} in Airflow, and {one.prime!r} on prime")
    compared = f"{sum(map(len, airflow.values()))} fields in {len(airflow)} contexts"
    print(f"{compared}: {len(found) - len(unlisted)} differ as listed, {len(unlisted)} otherwise")
    return 1 if unlisted else 0


if __name__ == "__main__":
    sys.exit(main())
