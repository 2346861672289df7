"""Every agent and most commands read the shipped plugins, so that must be cheap."""

from __future__ import annotations

import subprocess
import sys

READ = "import sys; from agent.plugins import shipped; print('sql' in shipped(), 'sqlglot' in sys.modules)"


def test_the_shipped_plugins_are_read_without_the_parser_of_sql() -> None:
    done = subprocess.run([sys.executable, "-c", READ], capture_output=True, text=True, check=True)
    assert done.stdout.split() == ["True", "False"]
