"""Runs `prime install`, and dies just before the first change or command that no earlier run has reached.

    python interrupted_install.py LOG OPTION...

LOG keeps these events, one on each line. The exit code is DIED if there was a new one.
"""

from __future__ import annotations

import os
import sys
from pathlib import Path
from typing import Any, Final

DIED: Final = 99


def die_at_new_event(log: Path, event: str, arguments: tuple[Any, ...]) -> None:
    if event == "subprocess.Popen":
        subject = arguments[1]
    elif event in {"os.chown", "os.rename"} and str(arguments[0]).startswith(("/etc", "/var")):
        subject = Path(*Path(arguments[0]).parts[:5])  # once for each entry of the data directory
    else:
        return
    line = f"{event} {subject}\n"
    if line not in log.read_text():
        with log.open("a") as file:
            file.write(line)
        os._exit(DIED)


if __name__ == "__main__":
    from agent.cli.main import main

    log = Path(sys.argv[1])
    log.touch()
    sys.argv[:2] = ["/usr/local/bin/prime", "install"]
    sys.addaudithook(lambda event, arguments: die_at_new_event(log, event, arguments))
    main()
