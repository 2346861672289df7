"""Small jobs as users wrote them for a release, and what they wrote there.

`VERSION/programs/` is a project whose job `report` needs all others, except those that take commands of their own.
Its tasks print lines that begin with `wrote`.
`python -m tests.releases.programs VERSION` runs it on that release, and records these lines in `VERSION/written.txt`.
"""

from __future__ import annotations

import json
import re
import shutil
import subprocess
import sys
import tempfile
import urllib.request
import uuid
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from tests.cli.terminal import prime
from tests.e2e.agents import PROGRAM, AgentProcess
from tests.framework.waiting import until
from tests.releases.installations import Installation, unpack_earlier

HERE: Final = Path(__file__).parent
APPLY: Final = ("job", "apply", "--prune", "--yes", "--python", sys.executable)
COMMITS: Final = {"0.22.0": "0846439", "0.23.0": "7572d57b", "0.24.0": "702dc432", "0.25.0": "9309bc05"}
# The lines that the changelog's upgrade steps add to a release's files.
UPGRADE_STEPS: Final = {"0.22.0": {"jobs/script/job.yaml": "allow: [edited_files, new_files]\n"}}
HOOK_SECRET: Final = "0123456789abcdef"


def installed(release: str, folder: Path) -> Installation:
    """Put a release into a new folder."""
    folder.mkdir()
    return Installation(unpack_earlier(folder, COMMITS[release]))


@contextmanager
def _checkout(release: str) -> Iterator[Path]:
    """Yield a new copy of the project of a release, without what earlier imports have left in it."""
    with tempfile.TemporaryDirectory() as folder:
        yield shutil.copytree(HERE / release / "programs", Path(folder, "programs"))


def apply_as_released(release: str, installation: Installation, agent: AgentProcess) -> None:
    """Apply the programs of a release with its own command line."""
    secrets = {"SCHEMA": "analytics", **({"SHOP_HOOK": HOOK_SECRET} if release == "0.25.0" else {})}
    with _checkout(release) as folder:

        def run(*words: str, stdin: str = "") -> None:
            command = [*installation.prefix(), *PROGRAM, "--host", agent.url, *words]
            subprocess.run(command, cwd=folder, input=stdin, text=True, check=True)

        run("project", "apply")
        for name, value in secrets.items():
            run("secret", "set", name, stdin=value)
        run(*APPLY)


def ask(release: str, agent: AgentProcess, *words: str, stdin: str | None = None) -> str:
    """Return the output of today's command line in the project of a release."""
    with _checkout(release) as folder:
        for file, line in UPGRADE_STEPS.get(release, {}).items():
            with (folder / file).open("a") as text:
                text.write(line)
        done = prime("--host", agent.url, *words, folder=folder, stdin=stdin)
    assert done.code == 0, done.out + done.err
    return done.out


def written(release: str, agent: AgentProcess) -> str:
    """Run all jobs, and return what they wrote, sorted."""
    output = ""
    if release == "0.24.0":
        output += _first_page(release, agent) + _approved(release, agent) + _built(release, agent)
    if release == "0.25.0":
        output += _first_batches(release, agent) + _of_event(agent) + _loaded_again(release, agent)
    output += ask(release, agent, "job", "run", "report", "--upstream", "--follow")
    return "".join(sorted(re.findall(r"\bwrote (.*\n)", output)))


def _first_page(release: str, agent: AgentProcess) -> str:
    """Run the job with state from its first values. It runs again for `report`."""
    ask(release, agent, "job", "state", "pages", "--set", '{"last": 0}', "--reason", "again")
    return ask(release, agent, "job", "run", "pages", "--follow")


def _approved(release: str, agent: AgentProcess) -> str:
    run_id = ask(release, agent, "job", "run", "publish").strip()
    (question,) = until(lambda: agent.client().get(("approvals",))["approvals"])
    ask(release, agent, "run", "approve", run_id)
    agent.wait_final(run_id)
    return f"wrote question {question['text']}\n{agent.output(run_id, 'publish').decode()}"


def _built(release: str, agent: AgentProcess) -> str:
    """Backfill two days through a build."""
    return _backfilled(release, agent, "load", "build", "daily", "--from", "2025-03-01", "--to", "2025-03-02")


def _first_batches(release: str, agent: AgentProcess) -> str:
    """Pass two batches of a cursor on, from its first values."""
    ask(release, agent, "job", "state", "tickets", "--set", '{"last": 0}', "--reason", "again")
    return "".join(ask(release, agent, "job", "run", "tickets", "--downstream", "--follow") for _ in range(2))


def _of_event(agent: AgentProcess) -> str:
    """Send two events with equal bodies and different ids, and return the output of their runs."""
    url = f"{agent.url}/api/v1/projects/programs-25/jobs/shop_event/webhook"
    output = ""
    for topic in ("created", "paid"):
        headers = {"Authorization": f"Bearer {HOOK_SECRET}", "X-Event-Id": str(uuid.uuid4()), "X-Topic": topic}
        with urllib.request.urlopen(urllib.request.Request(url, b'{"id": 17}', headers)) as response:
            run_id = json.load(response)["run_id"]
        agent.wait_final(run_id)
        output += agent.output(run_id, "python").decode()
    return output


def _loaded_again(release: str, agent: AgentProcess) -> str:
    """Load a day with its readers, and return the output of a second load. The mail is not repeated."""
    day = ("orders", "--day", "2025-03-01", "--downstream")
    _backfilled(release, agent, *day)
    return _backfilled(release, agent, *day)


def _backfilled(release: str, agent: AgentProcess, *selection: str) -> str:
    """Run a backfill that also repeats successful days, and return the output of its runs."""
    project = f"programs-{release.split('.')[1]}"

    def run_ids() -> set[str]:
        return {run["id"] for run in agent.client().get(("runs",), project=project)["runs"]}

    earlier = run_ids()
    ask(release, agent, "backfill", *selection, "--again", "--yes", "--wait")
    return "".join(agent.output(run_id, "python").decode() for run_id in run_ids() - earlier)


def record(release: str) -> None:
    """Write `written.txt` from a run on an agent of the release."""
    with tempfile.TemporaryDirectory() as folder:
        agent = AgentProcess(Path(folder, "data"), "--executors", "process")
        installation = installed(release, Path(folder, "release"))
        agent.prefix = installation.prefix()
        agent.start()
        try:
            apply_as_released(release, installation, agent)
            (HERE / release / "written.txt").write_text(written(release, agent))
        finally:
            agent.leave()


if __name__ == "__main__":
    record(sys.argv[1])
