"""Runs an agent that kills itself at one stage of saving a task's files.

usage: dying_saver.py STAGE PYTHON -m MODULE ARGUMENTS...
"""

import os
import signal
import sys

from agent.cli.main import cli
from agent.file_store.backends import TableBackend
from agent.file_store.store import Save
from agent.worker.file_saves import FileSaves
from agent.worker.start.attempt_folder import AttemptFolder

STAGES = {  # the function at whose call it dies
    "before the scan": (FileSaves, "save"),
    "before the pieces": (Save, "_put"),
    "before the commit": (TableBackend, "commit"),
    "after the commit": (FileSaves, "_conclude"),
    "while scrubbing": (AttemptFolder, "scrub"),
}


def die(owner, *_arguments, **_keywords):
    if isinstance(owner, AttemptFolder):
        (owner.directory / "in/sent.txt").unlink()
    os.kill(os.getpid(), signal.SIGKILL)


if __name__ == "__main__":
    setattr(*STAGES[sys.argv[1]], die)
    cli(sys.argv[5:])
