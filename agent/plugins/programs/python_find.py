"""Prints the interpreter that a task with this config would get. The command line runs a project's code with it."""

from __future__ import annotations

import sys

from . import environment

if __name__ == "__main__":
    sys.stdout.write(str(environment.prepare(environment.words("PACKAGES"))))
