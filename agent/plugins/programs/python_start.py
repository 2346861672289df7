"""The task `python`: runs the script FILE with the arguments ARGS, in an environment with its packages."""

from __future__ import annotations

import os
from pathlib import Path

from . import environment


def main() -> None:
    """Replace this process by the script, so that signals and the exit code are its own."""
    inputs = environment.enter_inputs()
    script = Path(os.environ.get("FILE") or "main.py")
    if not script.is_file():
        scripts = sorted(str(path) for path in Path().rglob("*.py") if not str(path).startswith("."))
        found = f"the job has {', '.join(scripts[:10])}" if scripts else "the job has no Python file"
        environment.fail(f"FILE: there is no {script}; name it in the job's `files`, or set FILE ({found})")
    arguments = environment.words("ARGS")
    python = environment.prepare(environment.words("PACKAGES"), script=script)
    os.environ["PYTHONPATH"] = os.pathsep.join(filter(None, (str(inputs), os.environ.get("PYTHONPATH"))))
    environment.execute(python, str(inputs / script), *arguments)


if __name__ == "__main__":
    main()
