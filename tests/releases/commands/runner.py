"""A program that runs many `prime` commands in one process, with whichever release it can import.

Each input line is a JSON list of arguments. Each output line has the command's exit code and its output.
"""

import json
import os
import sys

from click.testing import CliRunner

from agent.cli.main import cli


def main() -> None:
    # `job exec` starts tasks that inherit the standard streams, so move the conversation off them.
    commands = os.fdopen(os.dup(0))
    results = os.fdopen(os.dup(1), "w")
    os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
    os.dup2(sys.stderr.fileno(), 1)
    for line in commands:
        done = CliRunner().invoke(cli, json.loads(line), input="", prog_name="prime")
        has_crashed = not isinstance(done.exception, SystemExit | None)
        result = [None, repr(done.exception)] if has_crashed else [done.exit_code, done.output]
        print(json.dumps(result), file=results, flush=True)


if __name__ == "__main__":
    main()
