"""A local task that tries to read every file of its agent, and to act as an admin (P8)."""

from __future__ import annotations

import json
import shlex
from typing import Final

from tests.e2e.documents.reader import Shell

# The task prints each of the files that it can read.
LOCAL: Final = """\
set +e
id -u
grep CapEff /proc/self/status
for file in {files} /proc/$PPID/environ; do head -c 1 $file >/dev/null 2>&1 && echo "read $file"; done
env | grep -E '^PRIME_(TOKEN|BOOTSTRAP|CLUSTER)'
touch ~/writable && rm ~/writable
python3 -c "
import http.client
agent = http.client.HTTPConnection('127.0.0.1', 9100)
agent.request('GET', '/api/v1/tokens')
print(agent.getresponse().status)"
"""
# Attempts, packages and the image's home are the tasks' own. A user from `--user` may read the settings.
AGENTS_FILES: Final = (
    "find /etc/prime /var/lib/prime -name attempts -prune -o -name 'python*' -prune -o -name home -prune "
    "-o -type f ! -name agent.json ! -name prime.toml -print"
)
NOTHING: Final = ("CapEff:", "0" * 16, "401")


def typed(shell: Shell, command: str) -> str:
    """Return the output of a command that must succeed, without its notes."""
    code, printed = shell.run(command)
    assert code == 0, printed
    return "".join(line for line in printed.splitlines(keepends=True) if not line.startswith("note: "))


def submit(task: dict[str, object], **metadata: object) -> str:
    """Return the command that runs a task in shop/pay."""
    job = {"version": 3, "name": "probe", "owner": "pay", "metadata": metadata, "task": task}
    return f"echo {shlex.quote(json.dumps(job))} | prime job run -f - -p shop --namespace pay"


def output(shell: Shell, task: dict[str, object], **metadata: object) -> list[str]:
    """Run a task to its success, and return the words that it has printed."""
    typed(shell, f"RUN=$({submit(task, **metadata)}) && prime run wait $RUN")
    return typed(shell, "prime run logs $RUN").split()


def probe(shell: Shell, on_agent: str = "", *tokens: str) -> list[str]:
    """Return the task's user ID, and then NOTHING if it is isolated.

    on_agent: the beginning of a command on the agent's host. tokens: files with saved tokens.
    """
    files = typed(shell, f"{on_agent} {AGENTS_FILES}").split()
    assert {"bootstrap.token", "cluster.key", "secret.key"} <= {file.rpartition("/")[2] for file in files}
    for token in tokens:
        typed(shell, f"grep -q prime_ {token}")
    return output(shell, {"name": "shell", "config": {"SCRIPT": LOCAL.format(files=" ".join([*files, *tokens]))}})
