"""The start of the task `dbt`: finds an interpreter with the config PACKAGES, and runs `task` in it."""

from __future__ import annotations

import os

from .. import environment


def main() -> None:
    """Replace this process by the task."""
    packages = environment.words("PACKAGES")
    if not packages and not os.environ.get("REQUIREMENTS") and environment.flag("INSTALL", default=True):
        environment.fail("the config PACKAGES is not set; name dbt and its adapter: dbt-core==1.10.23 dbt-postgres")
    environment.execute_module(environment.prepare(packages=packages), "dbt.task")


if __name__ == "__main__":
    main()
