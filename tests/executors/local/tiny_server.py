"""A task that can be a fork server. IMPORT and WORK are variables with Python code, which both run in one namespace."""

import importlib
import os
import sys
from pathlib import Path

sys.path[0] = str(Path(__file__).parents[3] / "agent/plugins")
sys.path.append(f"{os.environ['JOB_DIR']}/in")
fork_server = importlib.import_module("programs.fork_server")

imports = os.environ.pop(fork_server.VARIABLE, "")
names = {"os": os, "sys": sys, "Path": Path, "is_server": bool(imports), "imports": imports}


def load():
    exec(os.environ["IMPORT"], names)


def work():
    with Path(os.environ["JOB_DIR"], "out/evidence").open("a") as file:
        file.write("started\n")
    exec(os.environ["WORK"], names)


if names["is_server"]:
    names["server"], names["imported"] = os.getpid(), fork_server.Import(load)
    own = names["imported"].serve()
    fork_server.set_variables({**names["imported"].moved(os.environ), **own})
    names["imported"].report("")
    names["imported"].seed()
    fork_server.run_and_exit(work, tidy=True)
work()
